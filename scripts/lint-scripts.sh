#!/usr/bin/env bash
# Runs ruff and mypy on Python files and shellcheck on shell scripts, except those in scripts/lint-exempt.txt. mypy skips tests.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/get-servers.sh linters
export PATH="$PWD/target/tools:$PATH"

status=0
python=() shell=()
while IFS= read -r file; do
    case $file in
        *.py) python+=("$file") ;;
        *.sh) shell+=("$file") ;;
        *)
            case $(head -n 1 "$file" | tr -d '\0') in
                '#!'*python*) python+=("$file") ;;
                '#!'*sh | '#!'*'sh '*) shell+=("$file") ;;
            esac
            ;;
    esac
done < <(
    find . \( -name .git -o -name target -o -name node_modules -o -name .venv \) -prune \
        -o -type f \( -name '*.py' -o -name '*.sh' -o -perm -u+x \) -print | cut -c 3- | grep -vxFf scripts/lint-exempt.txt | sort
)

"${SHELLCHECK:-shellcheck}" "${shell[@]}" || status=1
ruff check --quiet "${python[@]}" || status=1

sources=()
for file in "${python[@]}"; do
    case /$file in
        */tests/* | */test_*.py | *_test.py) ;;
        *) sources+=("$file") ;;
    esac
done
PYTHONPATH=target/tools/mypy python3 -m mypy --strict --scripts-are-modules --cache-dir target/mypy "${sources[@]}" || status=1
exit "$status"
