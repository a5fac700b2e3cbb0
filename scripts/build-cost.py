#!/usr/bin/env python3
"""Builds examples/hello and prints one figure for `make bench`.

  debug [COMMIT]   the CPU seconds of a clean debug build outside the workspace, of the working tree or of a commit
  static           the bytes of the stripped, static release binary, as docker/hello/Dockerfile builds it
"""

import argparse
import json
import os
import re
import resource
import shutil
import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# A new project has Cargo's default profile and its own target folder.
BUILD_SETTINGS = ("CARGO_PROFILE_", "CARGO_BUILD_", "CARGO_TARGET_DIR", "CARGO_INCREMENTAL", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS")
MANIFEST = """\
[workspace]

[package]
name = "hello"
version = "0.1.0"
edition = "2024"

[dependencies]
axum = {{ version = "0.8", default-features = false }}
convoke = {{ path = {path}, features = {features} }}
serde = {{ version = "1", features = ["derive"] }}
tokio = {{ version = "1", features = ["macros", "rt-multi-thread"] }}
"""


def environment(**more: str) -> dict[str, str]:
    """Returns the variables without build settings, and without a compiler cache."""
    return {name: value for name, value in os.environ.items() if not name.startswith(BUILD_SETTINGS)} | {"RUSTC_WRAPPER": "", **more}


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def export(commit: str, folder: Path) -> Path:
    folder.mkdir()
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "-x"], cwd=folder, input=archive, check=True)
    return folder


def debug(commit: str | None, folder: Path) -> float:
    source = export(commit, folder / "source") if commit else ROOT
    example, project = source / "examples/hello", folder / "hello"
    (features,) = re.findall(r"^convoke = .*features = (\[.*\])", (example / "Cargo.toml").read_text(), re.MULTILINE)
    (project / "src").mkdir(parents=True)
    (project / "Cargo.toml").write_text(MANIFEST.format(path=json.dumps(str(source / "crates/convoke")), features=features))
    shutil.copy(example / "src/main.rs", project / "src")
    # Cargo keeps these versions, and drops the entries that the project does not need.
    shutil.copy(source / "Cargo.lock", project)
    subprocess.run(["cargo", "fetch", "--quiet", "--target", "host-tuple"], cwd=project, env=environment(), check=True)
    before = children_cpu_seconds()
    subprocess.run(["cargo", "build", "--quiet", "--offline", "--timings", "--target-dir", "target"], cwd=project, env=environment(), check=True)
    return round(children_cpu_seconds() - before, 1)


def static() -> int:
    build = "cargo build --locked --profile small --target host-tuple -p hello --bin hello"
    dockerfile = (ROOT / "docker/hello/Dockerfile").read_text()
    if build not in dockerfile:
        raise SystemExit("docker/hello/Dockerfile has a different build command than this script")
    (rustflags,) = re.findall(r'^ENV RUSTFLAGS="(.*)"', dockerfile, re.MULTILINE)
    flags = environment(RUSTFLAGS=rustflags)
    command = [*build.split(), "--quiet", "--message-format", "json-render-diagnostics"]
    messages = subprocess.run(command, cwd=ROOT, env=flags, stdout=subprocess.PIPE, check=True).stdout
    (program,) = filter(None, (json.loads(line).get("executable") for line in messages.splitlines()))
    if b"NEEDED" in subprocess.run(["readelf", "--dynamic", program], stdout=subprocess.PIPE, check=True).stdout:
        raise SystemExit(f"{program} needs shared libraries")
    subprocess.run([program, "describe"], stdout=subprocess.DEVNULL, check=True)
    return Path(program).stat().st_size


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    builds = parser.add_subparsers(dest="build", required=True)
    of_debug = builds.add_parser("debug")
    of_debug.add_argument("commit", nargs="?")
    of_debug.add_argument("--keep", type=Path, metavar="FOLDER", help="build in this new folder and keep it, with Cargo's timing report")
    builds.add_parser("static")
    arguments = parser.parse_args()
    if arguments.build == "static":
        print(static())
    elif arguments.keep:
        arguments.keep.mkdir(parents=True)
        print(debug(arguments.commit, arguments.keep.resolve()))
    else:
        with tempfile.TemporaryDirectory() as folder:
            print(debug(arguments.commit, Path(folder)))


if __name__ == "__main__":
    main()
