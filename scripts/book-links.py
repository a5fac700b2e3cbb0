#!/usr/bin/env python3
"""Fits the links of the pages to the book. mdBook calls it (book.toml), with the book as JSON.

On GitHub the pages link to all files of the repository. The book has its pages and what lies in docs/: pages from elsewhere, such as
examples/orders/README.md, move into it, and any other file is named instead of linked.
"""
import json
import re
import sys
from os.path import dirname, exists, join, normpath, relpath

# Code comes first, so that nothing in it is taken for a link.
LINK = re.compile(r"^```.*?^```|\[((?:`[^`]*`|[^\[\]`])*)\]\(([^)\s]+)\)|`[^`\n]*`", re.MULTILINE | re.DOTALL)


def chapters(items):
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def place(path):
    """Where a file of the repository lies in the book: what is in docs/ stands at its top."""
    return path.removeprefix("docs/")


def fitted(content, page, pages):
    def fit(link):
        text, to = link.groups()
        if to is None or re.match(r"#|[a-z]+:", to):
            return link[0]
        path, hash, heading = to.partition("#")
        file = normpath(join(dirname(page), path))
        if file in pages or file.startswith("docs/") or not exists(file):  # scripts/book.sh finds what is not there
            return f"[{text}]({relpath(place(file), dirname(place(page)) or '.')}{hash}{heading})"
        return text if file.endswith(text.strip("`")) else f"{text} (`{file}`)"

    return LINK.sub(fit, content)


if sys.argv[1:2] == ["supports"]:
    sys.exit(0)
_, book = json.load(sys.stdin)
pages = {normpath(join("docs", chapter["path"])): chapter for chapter in chapters(book["items"])}
for page, chapter in pages.items():
    chapter["content"] = fitted(chapter["content"], page, pages)
    chapter["path"] = place(page)
json.dump(book, sys.stdout)
