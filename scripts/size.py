#!/usr/bin/env python3
"""Prints the size of Convoke: its production code, and what users depend on and no release may remove. Compiles nothing.

Lines are those of Rust in the published crates, without the test kits, tests, comments and blank lines. Public items are the
definitions that are marked `pub`, without the names of earlier releases. The patterns rely on rustfmt's layout.
"""

import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NOT_PRODUCTION = {"convoke-conformance", "convoke-testing", "convoke-system-tests", "convoke-macros-ui"}
BACKEND = ROOT / "crates/convoke-core/src/backend"
SETTINGS = ROOT / "docs/reference/settings.md"

# An item that only tests compile: one line, or all lines up to the closing bracket at the same indentation.
TEST_ITEM = re.compile(r"^( *)#\[cfg\((?:all\()?test\b.*\n(?:\1#\[.*\n)*(?:\1.*[;,}]\n|(?:.*\n)+?\1[}\])];?\n)", re.MULTILINE)
MODULE = re.compile(r"^(?:pub(?:\(.*\))? )?mod (\w+);", re.MULTILINE)


def modules(file: Path) -> Iterator[tuple[Path, str]]:
    """Yields the code of a module and of the modules below it."""
    code = TEST_ITEM.sub("", re.sub(r"^ *(?://.*)?\n", "", file.read_text(), flags=re.MULTILINE))
    yield file, code
    folder = file.parent if file.stem in ("lib", "main", "mod") else file.with_suffix("")
    for name in MODULE.findall(code):
        child = folder / f"{name}.rs"
        yield from modules(child if child.exists() else folder / name / "mod.rs")


def production_code() -> dict[Path, str]:
    crates = [crate for crate in [*ROOT.glob("crates/*"), *ROOT.glob("macros/*")] if crate.name not in NOT_PRODUCTION]
    roots = [root for crate in crates for root in (crate / "src/lib.rs", crate / "src/main.rs") if root.exists()]
    return {file: code for root in roots for file, code in modules(root)}


def backend_methods(code: dict[Path, str]) -> int:
    backend = "".join(text for file, text in code.items() if BACKEND in file.parents)
    traits = re.findall(r"^pub trait .*?^}", backend, re.MULTILINE | re.DOTALL)
    return len(re.findall(r"^    fn ", "".join(traits), re.MULTILINE))


def settings() -> int:
    """Counts the rows of the reference, which book-reference.py compares with the code."""
    tables = re.findall(r"^\| Setting \|.*\n.*\n((?:\|.*\n)+)", SETTINGS.read_text(), re.MULTILINE)
    return sum(table.count("\n") for table in tables)


def main() -> None:
    code = production_code()
    current = "".join(text for file, text in code.items() if "old_names" not in file.as_posix())
    figures = {
        "lines of production code": sum(text.count("\n") for text in code.values()),
        "public types": len(re.findall(r"^ *pub (?:struct|enum|trait|type) ", current, re.MULTILINE)),
        "public functions": len(re.findall(r"^ *pub (?:const |async )*fn ", current, re.MULTILINE)),
        "public constants": len(re.findall(r"^ *pub (?:const|static) \w+:", current, re.MULTILINE)),
        "backend methods": backend_methods(code),
        "settings": settings(),
    }
    for name, figure in figures.items():
        print(f"size: {figure:7,} {name}")


if __name__ == "__main__":
    main()
