#!/usr/bin/env python3
"""Runs the tests of `make test ALL=1` with cargo-nextest, and prints where their time went."""

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parent.parent
SLOWEST_SHOWN = 50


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
    command = ["cargo", "nextest", "run", "--locked", "--workspace", "--all-features", "--profile", profile]
    report = ROOT / "target/nextest/ci/junit.xml"
    report.unlink(missing_ok=True)
    has_passed = subprocess.run(command, cwd=ROOT, check=False).returncode == 0
    if report.exists():
        print_times(report)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
