#!/usr/bin/env python3
"""Runs the programs of released versions that need no server. Each must exit with status 0."""
import subprocess
import sys

from lab import HERE, TIMEOUT, Broken, program


def problem(name: str) -> str | None:
    """Runs a program, and returns why it failed."""
    try:
        ran = subprocess.run([program(name)], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    except (Broken, subprocess.TimeoutExpired) as error:
        return str(error)
    return f"exited with status {ran.returncode}\n{(ran.stdout + ran.stderr)[-2000:]}" if ran.returncode else None


def main() -> int:
    names = sorted(source.stem for source in HERE.glob("programs/src/bin/run-*.rs"))
    problems = {name: found for name in names if (found := problem(name))}
    for name, found in problems.items():
        print(f"FAIL {name}: {found}")
    if problems or not names:
        print(f"FAILED: {len(problems)} of {len(names)} programs of released versions: {', '.join(problems)}")
        return 1
    print(f"ok: all {len(names)} programs of released versions that need no server succeed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
