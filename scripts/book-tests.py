#!/usr/bin/env python3
"""Checks that every guarantee in maintainers/guarantee-tests.md cites a test that CI runs, and that every cited test exists.

It also finds tests in a target that has `test = false`, which nothing would run. Compiles nothing.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PAGE = "maintainers/guarantee-tests.md"
RUNNER = ".config/nextest.toml"
SOURCES = ("crates", "examples", "macros")


def defined_names() -> set[str]:
    """Returns all function and module names. Macros turn conformance functions into tests, so `#[test]` is not required."""
    files = (file for folder in SOURCES for file in (ROOT / folder).rglob("*.rs"))
    return {name for file in files for name in re.findall(r"^\s*(?:[\w()]+ )*(?:fn|mod) (\w+)", file.read_text(), re.MULTILINE)}


def soak_only(config: str) -> set[str]:
    """Returns the names of the tests that the runner's default filter leaves out."""
    left_out = "".join(re.findall(r'^default-filter = """(.*?)"""', config, re.MULTILINE | re.DOTALL))
    return set(re.findall(r"test\(=(?:\w+::)*(\w+)\)", left_out))


def problems(page: str, names: set[str], soak: set[str]) -> list[str]:
    guarantees = re.findall(r"^### (.*?)\n(.*?)(?=^#|\Z)", page, re.MULTILINE | re.DOTALL)
    found = [] if guarantees else ["no guarantees found"]
    for heading, body in guarantees:
        cited = re.findall(r"`([^`]+)`", body.partition("**Tests:**")[2])
        if not cited:
            found.append(f'"{heading}" cites no test; add a **Tests:** list')
        elif set(cited) <= soak:
            found.append(f'"{heading}" cites only tests that {RUNNER} leaves to `make soak`')
        missing = [test for test in cited if test not in names and not (ROOT / test).is_file()]
        found += [f'"{heading}" cites `{test}`, which does not exist' for test in missing]
    return found


def module_files(file: Path, folder: Path) -> Iterator[Path]:
    yield file
    for name in re.findall(r"^(?:pub\S* )?mod (\w+);", file.read_text(), re.MULTILINE):
        for child in (folder / f"{name}.rs", folder / name / "mod.rs"):
            if child.exists():
                yield from module_files(child, folder / name)


def tests_never_built() -> list[Path]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    packages = [package for package in metadata["packages"] if package["name"] != "compat-programs"]
    roots = [Path(target["src_path"]) for package in packages for target in package["targets"] if not target["test"]]
    files = (file for root in roots for file in module_files(root, root.parent))
    # The conformance suites' macros contain such attributes too, but indented.
    return [file for file in files if re.search(r"^#\[(cfg\(test|test\]|tokio::test)", file.read_text(), re.MULTILINE)]


def main() -> str:
    names, soak = defined_names(), soak_only((ROOT / RUNNER).read_text())
    found = [f"{PAGE}: {problem}" for problem in problems((ROOT / PAGE).read_text(), names, soak)]
    found += [f"{RUNNER}: the default filter names `{test}`, which does not exist" for test in sorted(soak - names)]
    found += [f"{file.relative_to(ROOT)} has tests that never run: remove `test = false` from its target" for file in tests_never_built()]
    return "\n".join(found)


if __name__ == "__main__":
    sys.exit(main() or 0)
