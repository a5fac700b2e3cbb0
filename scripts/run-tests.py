#!/usr/bin/env python3
"""Runs the tests of `make test` with cargo-nextest, and prints where their time went.

A few suites are slow and test code that seldom changes. When one passes, a hash of that code is written to .config/passed.json.
If CONVOKE_SKIP_UNCHANGED is set, as it is in CI, a suite is skipped while its hash matches. A stale file only makes CI run more.
"""

import hashlib
import json
import os
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parent.parent
PASSED = ROOT / ".config/passed.json"
SLOWEST_SHOWN = 50


@dataclass(frozen=True)
class Suite:
    name: str
    # A filter of cargo-nextest.
    tests: str
    # Git pathspecs of the code that the suite tests.
    inputs: tuple[str, ...]

    def fingerprint(self) -> str | None:
        """Returns a hash of the inputs and the compiler's version, or `None` outside a Git checkout."""
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *self.inputs, ":!*.md"]
        listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        if listed.returncode:
            return None
        digest = hashlib.sha256(subprocess.check_output(["rustc", "--version"], cwd=ROOT))
        for name in sorted(name for name in set(listed.stdout.split("\0")) if (ROOT / name).is_file()):
            digest.update(name.encode() + hashlib.sha256((ROOT / name).read_bytes()).digest())
        return digest.hexdigest()


def core(*modules: str) -> list[str]:
    return [f"crates/convoke-core/src/{module}{end}" for module in modules for end in (".rs", "/")]


RAFT = Suite(
    "Raft's simulations and fault tests",
    "package(convoke-cluster) & test(/^sim::/) | binary(=raft_faults)"
    " | (package(three-nodes) | package(mini-cloud) | package(file-store)) & test(/^(faults|failing)::/)",
    (
        "Cargo.lock", "Cargo.toml", "crates/convoke-cluster/", "crates/convoke-testing/", "examples/three-nodes/",
        "examples/mini-cloud/", "examples/file-store/", *core("base", "backend"),
    ),
)
MACRO_ERRORS = Suite(
    "the macros' error messages",
    "package(convoke-macros-ui)",
    # The compiler's messages quote these modules of core.
    (
        "Cargo.lock", "macros/", "crates/convoke/src/lib.rs",
        *core("lib", "app", "handler", "message", "schedule", "runtime/context", "runtime/mediator", "workflow/call"),
    ),
)


def print_times(report: Path) -> None:
    cases = ElementTree.parse(report).iter("testcase")
    tests = Counter({(case.attrib["classname"], case.attrib["name"]): round(float(case.attrib["time"]) * 1000) for case in cases})
    binaries: Counter[str] = Counter()
    for (binary, _), milliseconds in tests.items():
        binaries[binary] += milliseconds
    print("tests: seconds of all tests in each binary")
    for binary, milliseconds in binaries.most_common():
        print(f"{milliseconds / 1000:8.1f}  {binary}")
    print(f"tests: seconds of the {SLOWEST_SHOWN} slowest tests")
    for (binary, name), milliseconds in tests.most_common(SLOWEST_SHOWN):
        print(f"{milliseconds / 1000:8.1f}  {binary} {name}", flush=True)


def main() -> int:
    profile = "ci" if os.environ.get("CI") else "default"
    recorded: dict[str, str | None] = json.loads(PASSED.read_text())
    current = {suite.name: suite.fingerprint() for suite in (RAFT, MACRO_ERRORS)}
    unchanged = [suite for suite in (RAFT, MACRO_ERRORS) if current[suite.name] and current[suite.name] == recorded.get(suite.name)]
    skipped = unchanged if os.environ.get("CONVOKE_SKIP_UNCHANGED") else []
    for suite in skipped:
        print(f"tests: skipping {suite.name}, which passed with the same {', '.join(suite.inputs)}", flush=True)

    command = ["cargo", "nextest", "run", "--locked", "--workspace", "--all-features", "--profile", profile]
    if skipped:
        command += ["--filterset", " & ".join(f"not ({suite.tests})" for suite in skipped)]
    report = ROOT / "target/nextest/ci/junit.xml"
    report.unlink(missing_ok=True)
    has_passed = subprocess.run(command, cwd=ROOT, check=False).returncode == 0
    if report.exists():
        print_times(report)

    if has_passed and all(current.values()) and current != recorded:
        PASSED.write_text(json.dumps(current, indent=2) + "\n")
        print(f"tests: commit {PASSED.relative_to(ROOT)}, so that CI can skip the slow suites until their code changes again")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
