//! Inside core and the NATS crate, a lower layer never imports a higher one.
use std::{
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

/// The files that define public paths. They are above all layers.
const ROOT_FILES: [&str; 2] = ["lib.rs", "old_names.rs"];

/// Aliases that `lib.rs` defines.
const ROOT_ITEMS: [&str; 2] = ["BoxError", "BoxFuture"];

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

/// The first segment of each path that starts with `crate::`, outside comments and unit tests.
fn imported_modules(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: Vec<_> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n").replace("$crate::", "");
    let word =
        |text: &str| text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let mut modules: Vec<String> = Vec::new();
    for path in code.split("crate::").skip(1) {
        let mut depth = 0;
        modules.push(word(path));
        for (at, character) in path.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (..=0, _) => break,
                (1, '{' | ',') => modules.push(word(&path[at + 1..])),
                _ => {}
            }
        }
    }
    modules.retain(|module| !module.is_empty() && !ROOT_ITEMS.contains(&module.as_str()));
    modules
}

fn violations(package: &str, layers: Layers) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package).join("src");
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let (mut files, mut found) = (Vec::new(), Vec::new());
    sources(&root, &mut files);
    for file in files {
        let name =
            file.strip_prefix(&root).expect("it is below the root").to_string_lossy().replace('\\', "/");
        if ROOT_FILES.contains(&name.as_str()) || name.ends_with("/tests.rs") {
            continue;
        }
        let Some(own) = name.split(['/', '.']).next().and_then(layer_of) else {
            found.push(format!("{name} is in no layer"));
            continue;
        };
        for module in imported_modules(&fs::read_to_string(&file).expect("the file is readable")) {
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

#[test]
fn lower_layers_do_not_import_higher_ones() {
    assert_eq!(violations("convoke-core", CORE), [""; 0]);
    assert_eq!(violations("convoke-nats", NATS), [""; 0]);
}

#[test]
fn the_check_finds_an_import_that_points_upwards() {
    let source = "use crate::{base::{a, b}, app::App};\n// crate::config\nfn f() { crate::runtime::g(x, y) }";
    assert_eq!(imported_modules(source), ["base", "app", "runtime"]);
    let upside_down = violations("convoke-core", &[&["message"], &["base"]]);
    assert!(upside_down.iter().any(|line| line.contains("the higher layer `base`")), "{upside_down:?}");
}
