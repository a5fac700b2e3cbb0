#!/usr/bin/env bash
# Builds the book of docs/ into target/book. Fails on a relative link that leads nowhere, and on a page that docs/SUMMARY.md forgets.
# Also compares the guarantees and the reference tables with the code. mdBook is built into target/tools when there is none.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly VERSION=0.5.4
export PATH="$PATH:$PWD/target/tools/bin"
command -v mdbook >/dev/null || cargo install --quiet --locked mdbook --version "$VERSION" --root target/tools

scripts/book-tests.py
scripts/book-reference.py
mdbook build

python3 - target/book <<'PYTHON'
import pathlib, re, sys
from html import unescape
from urllib.parse import unquote

book, docs = pathlib.Path(sys.argv[1]).resolve(), pathlib.Path("docs")
pages = [page for page in book.rglob("*.html") if page.name != "print.html"] # that one has all the others in it
content = {page: page.read_text().partition("<main>")[2].partition("</main>")[0] for page in pages}
anchors = {page: set(re.findall(r' id="([^"]+)"', html)) for page, html in content.items()}
wrong = []
for page, html in content.items():
    for link in re.findall(r'<a [^>]*href="([^"]*)"', html):
        path, _, heading = unquote(unescape(link)).partition("#")
        if re.match(r"[a-z]+:", path):
            continue
        to = (page.parent / path).resolve() if path else page
        if not to.is_relative_to(book) or not to.exists() or heading and heading not in anchors.get(to, ()):
            wrong.append(f"{page.relative_to(book)}: {link} leads nowhere")
for page in docs.rglob("*.md"):
    if page.name != "SUMMARY.md" and not (book / page.relative_to(docs)).with_suffix(".html").exists():
        wrong.append(f"{page} is not in docs/SUMMARY.md")
sys.exit("\n".join(sorted(wrong)) or 0)
PYTHON
echo "book: target/book/index.html"
