//! Imports inside a crate point one way: a lower layer never imports a higher one, and modules form no cycle.
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The top-level modules from the bottom up. Modules of one layer may import each other.
type Layers = &'static [&'static [&'static str]];

const CORE: Layers = &[
    &["base"],
    &["message"],
    &["config"],
    &["backend"],
    &["handler", "runtime", "workflow", "schedule", "in_process"],
    &["app"],
];

const RUNTIME: Layers = &[
    &["claim_queues", "metrics", "outgoing", "problems", "singleton_state", "staging"],
    &["pairing"],
    &["shared", "outbox"],
    &["leading", "tenant"],
    &[
        "about_message",
        "batch",
        "circuit",
        "claim",
        "context",
        "dispatch",
        "fresh",
        "limits",
        "live",
        "mediator",
        "node",
        "projection",
    ],
    &["consumer", "health", "key_search", "singleton"],
    &["report"],
    &["lifecycle", "readiness"],
];

const NATS: Layers = &[
    &["base"],
    &["wire"],
    &["connection"],
    &["jetstream"],
    &["server", "publisher", "responder", "consumer", "jobs", "partitions", "dead_letters", "stores"],
    &["admin"],
    &["transport"],
    &["lease"],
];

const SQL: Layers =
    &[&["base"], &["database"], &["pool"], &["records"], &["transaction"], &["stores"], &["any"]];

/// The files that define public paths. They are above all layers.
const ROOT_FILES: [&str; 2] = ["lib.rs", "old_names.rs"];

/// Aliases that `lib.rs` defines.
const ROOT_ITEMS: [&str; 2] = ["BoxError", "BoxFuture"];

/// The names that the CLI imports from its root. Its module `failure` defines them.
const FAILURE_ITEMS: [&str; 2] = ["CommandFailure", "Exit"];

/// The released `Transport` trait has a hidden method that returns the in-process bus.
const EXCEPTION: (&str, &str) = ("backend/transport.rs", "in_process");

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder is readable").path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// The path at the start of `text`, with each group expanded: `a::{b, c}` has `a::b` and `a::c`.
fn expanded(text: &str) -> Vec<String> {
    let (mut paths, mut path, mut groups) = (Vec::new(), String::new(), Vec::new());
    for character in text.chars() {
        match (character, groups.last()) {
            ('{', _) if path.ends_with("::") => groups.push(path.len()),
            (',' | '}', Some(&start)) => {
                paths.push(path.clone());
                path.truncate(start);
                groups.truncate(groups.len() - usize::from(character == '}'));
            }
            (_, None) if !is_in_path(character) => break,
            _ => path.push(character),
        }
    }
    if paths.is_empty() { vec![path] } else { paths }
}

fn is_in_path(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | ':')
}

/// The names directly in `scope` that the source of `module` reaches by `crate::` or `super::`, outside comments and unit tests.
fn imported_modules(source: &str, module: &[&str], scope: &[&str]) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: Vec<_> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n").replace("$crate::", "");
    let starts = code.match_indices("crate::").chain(code.match_indices("super::"));
    let starts = starts.map(|(at, _)| at).filter(|&at| !code[..at].ends_with(is_in_path));
    let mut modules = Vec::new();
    for (at, path) in starts.flat_map(|at| expanded(&code[at..]).into_iter().map(move |path| (at, path))) {
        let mut absolute = module.to_vec();
        // Inside an inline module, `super` is the file's own module.
        let item = code[..at].lines().rfind(|line| line.starts_with(|first| first != ' '));
        absolute.extend(item.filter(|item| item.contains("mod ") && item.ends_with('{')));
        for segment in path.split("::").filter_map(|segment| segment.split_whitespace().next()) {
            match segment {
                "crate" => absolute.clear(),
                "super" => drop(absolute.pop()),
                "self" => {}
                name => absolute.push(name),
            }
        }
        modules.extend(absolute.strip_prefix(scope).and_then(<[_]>::first).map(|&name| name.to_owned()));
    }
    modules.retain(|module| !ROOT_ITEMS.contains(&module.as_str()));
    modules.dedup();
    modules
}

/// A source file, and its imports from the folder that is checked.
struct SourceFile {
    name: String,
    /// The folder's module that the file belongs to.
    module: String,
    imports: Vec<String>,
}

/// Reads the files of a crate such as `convoke-core`, or of one of its modules such as `convoke-axum/dashboard`.
fn files_of(folder: &str) -> Vec<SourceFile> {
    let (package, inner) = folder.split_once('/').unwrap_or((folder, ""));
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package).join("src");
    let scope: Vec<_> = inner.split_terminator('/').collect();
    let (mut paths, mut files) = (Vec::new(), Vec::new());
    sources(&root.join(inner), &mut paths);
    for path in paths {
        let name =
            path.strip_prefix(&root).expect("it is below the root").to_string_lossy().replace('\\', "/");
        if ROOT_FILES.contains(&name.as_str()) || name.ends_with("/tests.rs") {
            continue;
        }
        let module: Vec<_> = name.trim_end_matches(".rs").split('/').collect();
        let imports =
            imported_modules(&fs::read_to_string(&path).expect("the file is readable"), &module, &scope);
        files.push(SourceFile { module: module[scope.len()].to_owned(), name, imports });
    }
    files
}

fn violations(folder: &str, layers: Layers) -> Vec<String> {
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let mut found = Vec::new();
    for SourceFile { name, module, imports } in files_of(folder) {
        let Some(own) = layer_of(&module) else {
            found.push(format!("{name} is in no layer"));
            continue;
        };
        for module in imports {
            match layer_of(&module) {
                None => found.push(format!("{name} imports `{module}` from the root, not from its module")),
                Some(layer) if layer > own && (&*name, &*module) != EXCEPTION => {
                    found.push(format!("{name} imports the higher layer `{module}`"));
                }
                Some(_) => {}
            }
        }
    }
    found
}

/// The modules of a folder that lie on an import cycle, or between two of them.
fn modules_in_cycles(folder: &str) -> Vec<String> {
    let mut imports = BTreeMap::<String, Vec<String>>::new();
    for file in files_of(folder) {
        let defining =
            |name: String| if FAILURE_ITEMS.contains(&&*name) { "failure".to_owned() } else { name };
        let others = file.imports.into_iter().map(defining).filter(|name| *name != file.module);
        imports.entry(file.module.clone()).or_default().extend(others);
    }
    loop {
        let before = imports.clone();
        imports.retain(|module, imported| {
            imported.iter().any(|name| before.contains_key(name))
                && before.values().flatten().any(|name| name == module)
        });
        if imports.len() == before.len() {
            return imports.into_keys().collect();
        }
    }
}

#[test]
fn lower_layers_do_not_import_higher_ones() {
    assert_eq!(violations("convoke-core", CORE), [""; 0]);
    assert_eq!(violations("convoke-core/runtime", RUNTIME), [""; 0]);
    assert_eq!(violations("convoke-nats", NATS), [""; 0]);
    assert_eq!(violations("convoke-sql", SQL), [""; 0]);
}

#[test]
fn the_modules_of_the_dashboard_and_of_the_cli_form_no_cycle() {
    assert_eq!(modules_in_cycles("convoke-axum/dashboard"), [""; 0]);
    assert_eq!(modules_in_cycles("convoke-cli"), [""; 0]);
}

#[test]
fn the_check_finds_an_import_that_points_upwards() {
    let source = "use crate::{base::{a, b}, app::App};\n// crate::config\nfn f() { crate::runtime::g(x, y) }";
    assert_eq!(imported_modules(source, &["message"], &[]), ["base", "app", "runtime"]);
    let upside_down = violations("convoke-core", &[&["message"], &["base"]]);
    assert!(upside_down.iter().any(|line| line.contains("the higher layer `base`")), "{upside_down:?}");
}

#[test]
fn the_check_follows_groups_and_super_inside_a_folder() {
    let source = "use crate::{base::a, page::{live::B, flow as c}};\nuse super::sibling::D;\nuse super::super::status::E;";
    assert_eq!(
        imported_modules(source, &["page", "letters", "cause"], &["page"]),
        ["live", "flow", "letters", "status"]
    );
}

#[test]
fn the_check_finds_modules_that_import_each_other() {
    let in_cycles = modules_in_cycles("convoke-core");
    assert!(
        in_cycles.contains(&"runtime".to_owned()) && !in_cycles.contains(&"base".to_owned()),
        "{in_cycles:?}"
    );
}
