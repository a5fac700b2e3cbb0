#!/usr/bin/env python3
"""Compares the tables in docs/reference with the source code. Compiles nothing.

Each check reads names and values from both sides and reports the differences. The source is read with regular expressions that rely on
rustfmt's layout. If an item moves or its shape changes, the check fails rather than passing unnoticed.
"""

import math
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from http import HTTPStatus
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PAGES = ROOT / "docs/reference"
MILLISECONDS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
CONSTRUCTORS = {"millis": "ms", "secs": "s", "mins": "m", "hours": "h"}
BYTES = {"": 1, "bytes": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30}

# A number (durations in milliseconds), or a lower-case word such as `fast` or `none`.
Value = int | str


class UnreadableError(Exception):
    """The source or a page does not have the expected shape."""


# Reading the source


@cache
def source(*patterns: str) -> str:
    """Returns the Rust files that match the patterns, without comment lines and unit tests."""
    files = [file for pattern in patterns for file in sorted(ROOT.glob(pattern)) if "tests" not in file.relative_to(ROOT).as_posix()]
    if not files:
        raise UnreadableError(f"no file matches {patterns}")
    text = "\n".join(re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", file.read_text())[0] for file in files)
    return re.sub(r"^ *//.*\n", "", text, flags=re.MULTILINE)


def find(pattern: str, text: str) -> str:
    match = re.search(pattern, text, re.MULTILINE | re.DOTALL)
    if not match:
        raise UnreadableError(f"nothing matches /{pattern}/")
    return match[1]


def item(header: str, text: str) -> str:
    """Returns the body of the item whose first line contains the header."""
    indent = find(rf"^( *)[^\n]*?\b{header}\b[^\n]*\{{$", text)
    return find(rf"\b{header}\b[^\n]*\{{(\n.*?)^{indent}\}}", text)


def fields(struct: str, text: str) -> dict[str, str]:
    """Returns the type of each field, without `Option`."""
    return dict(re.findall(r"^    (?:pub )?(\w+): (?:Option<)?(\w+)", item(f"struct {struct}", text), re.MULTILINE))


def variants(enum: str, text: str) -> list[str]:
    return re.findall(r"^    ([A-Z]\w*)", item(f"enum {enum}", text), re.MULTILINE)


def initializers(body: str) -> dict[str, str]:
    """Returns the expression for each field of the `Self { .. }` in a function."""
    return dict(re.findall(r"(\w+): (.+?)(?:,|\s*$)", find(r"^ +Self \{(.*?)\}", body), re.MULTILINE))


def evaluate(expression: str, text: str) -> Value:
    """Evaluates the literals, products, differences and constants that defaults and limits are written in."""
    expression = expression.strip()
    if match := re.match(r"NonZero\w+::new\((\d+)\)", expression):
        return int(match[1])
    if match := re.search(r'"(.*)"', expression):
        return match[1].lower()
    if expression in ("None", "Vec::new()", "true", "false"):
        return expression if expression in ("true", "false") else "none"
    if expression == "Duration::ZERO":
        return 0
    if match := re.fullmatch(r"Duration::from_(\w+)\((.*)\)", expression):
        return int(evaluate(match[2], text)) * MILLISECONDS[CONSTRUCTORS[match[1]]]
    if match := re.fullmatch(r"(\w+)::default\(\)", expression):
        return find(r"#\[default\]\s+(\w+)", item(f"enum {match[1]}", source("crates/convoke-core/src/**/*.rs"))).lower()
    if match := re.fullmatch(r"\w+::(\w+)", expression):
        return match[1].lower()
    if " - " in expression:
        first, *rest = (int(evaluate(term, text)) for term in expression.split(" - "))
        return first - sum(rest)
    if " * " in expression:
        return math.prod(int(evaluate(factor, text)) for factor in expression.split(" * "))
    if re.fullmatch(r"[\d_]+", expression):
        return int(expression)
    return evaluate(find(rf"\bconst {re.escape(expression)}: [^=]+= (.*?);", text), text)


def executed(text: str) -> dict[str, str]:
    """Returns the result of the first `executed()` method for each variant."""
    arms = re.findall(r"(.*?)=>[\s{]*Executed::(\w+)", item("fn executed", text), re.DOTALL)
    return {variant: result for patterns, result in arms for variant in re.findall(r"::(\w+)", patterns)}


# Reading the pages


def rows(page: str, column: str, heading: str = "") -> list[dict[str, str]]:
    """Returns the rows of all tables that have this column, in the whole page or directly under one heading."""
    text = (PAGES / page).read_text()
    if heading:
        text = find(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#|\Z)", text)
    found = []
    for table in re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE):
        head, _, *body = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
        found += [dict(zip(head, row, strict=True)) for row in body if column in head]
    if not found:
        raise UnreadableError(f"no table has the column {column!r}")
    return found


def spans(cell: str) -> list[str]:
    """Returns the first word of each code span."""
    return [span.split()[0] for span in re.findall(r"`([^`]+)`", cell)]


def listed(page: str, column: str, heading: str = "") -> list[str]:
    return [name for row in rows(page, column, heading) for name in spans(row[column])]


def value(cell: str) -> Value:
    """Reads a cell such as "`4s`", "1 MiB" or "none". Text after a semicolon is a remark."""
    text = cell.split(";")[0].strip("`")
    if match := re.fullmatch(r"(\d+)(ms|s|m|h|d)", text):
        return int(match[1]) * MILLISECONDS[match[2]]
    if match := re.fullmatch(r"([\d,]+) ?(bytes|[KMG]iB|)", text):
        return int(match[1].replace(",", "")) * BYTES[match[2]]
    return text.lower()


def same_names(what: str, page: Iterable[str], code: Iterable[str]) -> Iterator[str]:
    documented, actual = set(page), set(code)
    yield from (f"{what} `{name}` is not documented" for name in sorted(actual - documented))
    yield from (f"{what} `{name}` is not in the code" for name in sorted(documented - actual))


def same_values(what: str, page: Mapping[str, object], code: Mapping[str, object]) -> Iterator[str]:
    """Compares the names, and the values for which the code has something other than `None`."""
    yield from same_names(what, page, code)
    for name, actual in code.items():
        if name in page and actual is not None and page[name] != actual:
            yield f"{what} `{name}` is documented as {page[name]}, but the code has {actual}"


# The checks

# The tables of the configuration file, each with its struct and the files that define it.
SECTIONS = {
    "config": ("Config", "crates/convoke-core/src/config.rs", "crates/convoke-core/src/message/codec/limits.rs"),
    "http": ("ServeConfig", "crates/convoke-axum/src/serve/config.rs"),
    "nats": ("Config", "crates/convoke-nats/src/base/config.rs", "crates/convoke-nats/src/base/config/*.rs"),
    "stores": ("StoresConfig", "crates/convoke-nats/src/stores/config.rs"),
    "redis": ("Config", "crates/convoke-redis/src/config.rs"),
    "database": ("DatabaseSettings", "crates/convoke/src/settings/database.rs"),
}
# Keys of the cluster's file whose field in `cluster::Config` has another name.
CLUSTER_FIELDS = {"name": "cluster", "advertise_address": "advertise", "http_address": "http", "persistent_state_path": "path"}


def defaults(prefix: str, struct: str, text: str) -> dict[str, Value | None]:
    """Returns every key below a table, with its default. Fields of a struct without `impl Default` are off."""
    header = f"impl Default for {struct}"
    given = initializers(item(header, text)) if f"{header} {{" in text else {}
    found: dict[str, Value | None] = {}
    for name, kind in fields(struct, text).items():
        if f"struct {kind} {{" in text:
            found |= defaults(f"{prefix}{name}.", kind, text)
        else:
            found[prefix + name] = evaluate(given.get(name, "false" if kind == "bool" else "None"), text)
    return found


def cluster_defaults() -> dict[str, Value | None]:
    """Returns every key of the cluster's file. Defaults that are derived from other keys are not compared."""
    folder = "crates/convoke-cluster/src"
    given = initializers(item("fn new", source(f"{folder}/config.rs")))
    found = {}
    for key in defaults("", "ConfigFile", source(f"{folder}/config/file.rs", f"{folder}/peer_tls.rs")):
        name = key.removeprefix("cluster.")
        expression = given.get(CLUSTER_FIELDS.get(name, name))
        found[key] = evaluate(expression, "") if expression else None
    return found


def constants(page: str, column: str) -> Iterator[str]:
    """Compares each row that links to a constant with that constant."""
    for row in rows(page, "Constant"):
        name, path = spans(row["Constant"])[0], find(r"\(\.\./\.\./(.*)\)", row["Constant"])
        yield from same_values("constant", {name: value(row[column])}, {name: evaluate(name, source(path))})


def settings() -> Iterator[str]:
    program = source("crates/convoke/src/settings.rs")
    code: dict[str, Value | None] = {name: None for name in fields("Settings", program) if name not in SECTIONS}
    code["listen"] = evaluate("LISTEN", program)
    code["profile"] = evaluate("Profile::default()", program)
    for section, (struct, *files) in SECTIONS.items():
        code |= defaults(f"{section}.", struct, source(*files))
    page = {spans(row["Setting"])[0]: value(row["Default"]) for row in rows("settings.md", "Setting")}
    yield from same_values("setting", page, code | cluster_defaults())
    variables = re.findall(r'"(CONVOKE_\w*[A-Z]|\w+_URL|[A-Z][a-z]+__\w+|PORT)"', program)
    variables.remove("CONVOKE_DATABASE")  # named only to leave it to the `convoke` command
    yield from same_names("variable", listed("settings.md", "Variable"), variables)
    yield from constants("settings.md", "Default")


def limits() -> Iterator[str]:
    return constants("limits.md", "Value")


def attributes() -> Iterator[str]:
    def options(file: str) -> set[str]:
        """Returns the option names that a parser matches on."""
        text = source(f"macros/convoke-macros/src/{file}")
        parser = item("fn take", text) if "fn take(" in text else text
        arms = re.findall(r'^ +"[a-z_" |]+"[^\n]*=>|option\.name [=!]= "\w+"', parser, re.MULTILINE)
        return set(re.findall(r'"(\w+)"', "".join(arms)))

    page = "attributes.md"
    handlers = listed(page, "Option", "Handlers") + listed(page, "Option", "Schedules")
    handler_options = options("handler/options.rs") - {"idempotent"}  # matched only to point to `#[command]`
    yield from same_names("message option", listed(page, "Option", "Messages"), options("message/options.rs"))
    yield from same_names("handler option", handlers, handler_options)
    yield from same_names("service option", listed(page, "Option", "Services"), options("service.rs"))


def features() -> Iterator[str]:
    table = find(r"^\[features\]\n(.*?)^\[", (ROOT / "crates/convoke/Cargo.toml").read_text())
    declared = re.findall(r"^([\w-]+) = \[(.*?)\]", table, re.MULTILINE | re.DOTALL)
    code = {name: sorted(re.findall(r'"([\w-]+)"', enabled)) for name, enabled in declared}
    page = {spans(row["Feature"])[0]: sorted(spans(row["Also enables"])) for row in rows("features.md", "Feature")}
    return same_values("feature", page, code)


ERROR_KINDS = {
    "convoke::ErrorKind": "convoke-core/src/message/start_error.rs",
    "convoke::job::JobErrorKind": "convoke-core/src/workflow/job/error.rs",
    "convoke::nats::ErrorKind": "convoke-nats/src/base/error.rs",
    "convoke::redis::ErrorKind": "convoke-redis/src/error.rs",
    "convoke::sql::ErrorKind": "convoke-sql/src/base/error.rs",
    "convoke::http::ServeErrorKind": "convoke-axum/src/serve/error.rs",
    "convoke::cluster::ErrorKind": "convoke-cluster/src/error.rs",
}


def send_errors() -> dict[str, tuple[str, str, int]]:
    """Returns the code, `executed()` and HTTP status of each `SendError`."""
    core, http = source("crates/convoke-core/src/message/error.rs"), source("crates/convoke-axum/src/problem/of_error.rs")
    codes = dict(re.findall(r'Self::(\w+)[^\n]*=> \("([\w-]+)"', item("fn to_wire", core))) | {"Invalid": "invalid"}
    statuses = {code: status for status, code in re.findall(r'StatusCode::(\w+),\s*"([\w-]+)"', http)}
    statuses["your own"] = find(r"StatusCode::(\w+)", item("trait Problem", source("crates/convoke-core/src/message/problem.rs")))
    # A denial has its own codes and statuses. The table shows those for a known caller.
    denied = source("crates/convoke-core/src/message/denied.rs")
    codes["Denied"] = find(r'"(forbidden)"', denied)
    statuses[codes["Denied"]] = find(r"StatusCode::(FORBIDDEN)", denied)
    found = {}
    for variant in variants("SendError", core):
        code = codes.get(variant, "your own")
        # The codes without a status of their own share the helper that builds a 503.
        status = statuses.get(code) or find(rf'\w+\(\s*"{code}".*?StatusCode::(\w+), code,', http)
        found[variant] = (code, executed(core)[variant], HTTPStatus[status].value)
    return found


def errors() -> Iterator[str]:
    page = "errors.md"
    sent = {spans(row["Variant"])[0]: (row["Code"].strip("`"), row["Executed"].strip("`"), int(row["HTTP"])) for row in rows(page, "Variant")}
    yield from same_values("SendError", sent, send_errors())
    server = source(*(f"crates/convoke-axum/src/{part}.rs" for part in ("dashboard/viewer", "fallback", "guard/*", "route/*", "serve/*")))
    statuses = {HTTPStatus[name].value for name in re.findall(r"StatusCode::([A-Z_]+)\b", server.replace("PAYLOAD", "REQUEST_ENTITY"))}
    failures = [str(status) for status in statuses if status >= 400] + ["431"]  # hyper sends the 431
    yield from same_names("status", (row["Status"] for row in rows(page, "Status")), failures)
    for path, file in ERROR_KINDS.items():
        yield from same_names(path, listed(page, "Kind", f"`{path}`"), variants(path.split("::")[-1], source(f"crates/{file}")))
    cluster = {spans(row["Kind"])[0]: row["Executed"].strip("`") for row in rows(page, "Kind", "`convoke::cluster::ErrorKind`")}
    yield from same_values("cluster error", cluster, executed(source("crates/convoke-cluster/src/error.rs")))


def flags(body: str, text: str) -> set[str]:
    """Returns the long flags of a clap struct or variant, including those of the structs that it embeds."""
    found = set()
    for options, name in re.findall(r"#\[arg\((.*?)\)\]\s+(?:pub\S* )?(\w+):", body, re.DOTALL):
        if match := re.search(r'\blong\b(?: = "([\w-]+)")?', options):
            found.add("--" + (match[1] or name.replace("_", "-")))
    for struct in re.findall(r"(?:^    [A-Z]\w*\(|#\[command\(flatten\)\]\s+(?:pub\S* )?\w+: )(\w+)", body, re.MULTILINE):
        found |= flags(item(f"struct {struct}", text), text)
    return found


def commands(enum: str, text: str) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for body in re.findall(r"^    [A-Z]\w*(?: \{.*?^    \}|[^\n]*)", item(f"enum {enum}", text), re.MULTILINE | re.DOTALL):
        name = re.sub(r"\B([A-Z])", r"-\1", find(r"(\w+)", body)).lower()
        if match := re.search(r"#\[command\(subcommand\)\]\s+\w+: (\w+)", body):
            found |= {f"{name} {inner}": its_flags for inner, its_flags in commands(match[1], text).items()}
        else:
            found[name] = sorted(flags(body, text))
    return found


def cli() -> Iterator[str]:
    text = source("crates/convoke-cli/src/cli.rs", "crates/convoke-cli/src/cli/*.rs")
    code: dict[str, list[str]] = {}
    nested = set(re.findall(r"^ {8}#\[command\(subcommand\)\]\s+\w+: (\w+)", text, re.MULTILINE))
    for enum in set(re.findall(r"Subcommand\)\]\n(?:#.*\n)*\S* ?enum (\w+)", text)) - nested:
        code |= commands(enum, text)
    # A flag that is added with clap's builder must be documented, but its command cannot be read from the source.
    built = {f"--{evaluate(name, text)}" for name in re.findall(r"Arg::new\(.*?\)\s*\.long\((.*?)\)", text)}
    documented = {row["Command"].strip("`"): set(spans(row["Flags"])) for row in rows("cli.md", "Command")}
    page = {name: sorted(its_flags - built.difference(code.get(name, []))) for name, its_flags in documented.items()}
    yield from same_values("command", page, code)
    yield from same_names("flag", built.intersection(listed("cli.md", "Flags")), built)
    yield from same_names("global flag", listed("cli.md", "Flag"), flags(item("struct Global", text), text))


def metrics() -> Iterator[str]:
    """Compares instrument names, ignoring the suffixes that the exporter adds. A test compares the exact names with a running node."""

    def stem(name: str) -> str:
        return re.sub(r"(_seconds)?(_total)?$", "", name.replace(".", "_"))

    text = source("crates/*/src/**/metrics.rs", "crates/*/src/**/metrics/*.rs", "crates/convoke-axum/src/route/observed.rs")
    instruments = re.findall(r'"((?:convoke|http\.server)\.[a-z\d_.]+)"', text)
    return same_names("metric", map(stem, listed("metrics.md", "Metric")), map(stem, instruments))


def wire_format() -> Iterator[str]:
    headers = re.findall(r'"(Convoke(?:-[\w-]+)?)"', source("crates/convoke-nats/src/**/*.rs"))
    documented = [name for name in listed("wire-format.md", "Header") if name.startswith("Convoke")]
    return same_names("header", documented, headers)


CHECKS: list[Callable[[], Iterator[str]]] = [settings, limits, attributes, features, errors, cli, metrics, wire_format]


def main() -> int:
    problems = []
    for check in CHECKS:
        page = f"docs/reference/{check.__name__.replace('_', '-')}.md"
        try:
            problems += [f"{page}: {problem}" for problem in check()]
        except UnreadableError as error:
            problems.append(f"{page}: failed to compare with the code: {error}; update the page or {Path(__file__).name}")
    sys.stderr.writelines(f"{problem}\n" for problem in problems)
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
