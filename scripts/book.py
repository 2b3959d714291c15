#!/usr/bin/env python3
"""Checks the links of all pages, the README's figures and the status of each decision, and builds the site of docs/ with mdBook.

    scripts/book.py            writes target/book/index.html; needs `cargo install mdbook --locked` (version 0.5)
    scripts/book.py --check    only checks the pages, and needs no mdBook

The site is built from a copy of docs/. That copy also lists the decisions in its table of contents, and has the files
outside of docs/ to which a page links. The links of the finished site are checked again.
"""

import html
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.parse

ROOT = pathlib.Path(__file__).resolve().parent.parent
DOCS, SITE = ROOT / "docs", ROOT / "target/book"
FENCED = re.compile(r"^ *```.*?^ *```$", re.M | re.S)
LINK = re.compile(r"(?<=\]\()[^)\s]+(?=\))")
CONFORMANCE = "statements of PostgreSQL's regression files with equal output"


def markdown(page):
    """Returns the links and the anchors of a page."""
    text = FENCED.sub("", page.read_text())
    titles = re.findall(r"^#+ (.*)", text, re.M)
    anchors = {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}
    return LINK.findall(re.sub(r"`[^`\n]*`", "", text)), anchors


def hypertext(page):
    """Returns the links and the anchors of a page of the site."""
    tags = " ".join(re.findall(r"<\w[^>]*>", page.read_text()))
    return map(html.unescape, re.findall(r' (?:href|src)="([^"]*)"', tags)), set(re.findall(r' id="([^"]*)"', tags))


def target(page, link):
    """Returns the file and the anchor of a link. The file is None for another site."""
    url = urllib.parse.urlsplit(link)
    if url.scheme:
        return None, ""
    return (page.parent / urllib.parse.unquote(url.path)).resolve() if url.path else page, url.fragment


def broken(pages, parse):
    parsed = {page: parse(page) for page in pages}
    for page, (links, _) in parsed.items():
        for link in links:
            file, anchor = target(page, link)
            if file and (not file.exists() or anchor and file in parsed and anchor not in parsed[file][1]):
                yield f"{page.relative_to(ROOT)}: the link {link} has no target"


def check():
    pages = sorted(DOCS.rglob("*.md"))
    summary = DOCS / "SUMMARY.md"
    listed = {summary, *decisions(), *(target(summary, link)[0] for link in markdown(summary)[0])}
    yield from (f"docs/SUMMARY.md lacks {page.relative_to(DOCS)}" for page in pages if page not in listed)
    yield from broken([*pages, *ROOT.glob("*.md"), ROOT / "clients/README.md", ROOT / "benches/README.md"], markdown)
    yield from wrong_figures()
    yield from wrong_statuses()


def figures(text):
    """Returns the first two cells of each row in the tables of a text, without the headings."""
    return re.findall(r"^\| (?!what \|)(.*?) \| (.*?) \|", text, re.M)


def wrong_figures():
    """Compares the README's table with the page of figures, and that page with the generated one of conformance."""
    page = ROOT / "docs/reference/figures.md"
    name = page.relative_to(ROOT)
    recorded = {}
    for what, value in figures(page.read_text()):
        if what in recorded:
            yield f"{name} has two rows for: {what}"
        recorded[what] = value
    section = (ROOT / "README.md").read_text().partition("\n## Figures\n")[2].partition("\n## ")[0]
    if not figures(section):
        yield "README.md has no table in a section Figures"
    for what, value in figures(section):
        if recorded.get(what) != value:
            yield f"README.md has {value}, and {name} has {recorded.get(what, 'no row')} for: {what}"
    share = re.search(r"statements \(([\d.]+ %)\)", (DOCS / "reference/conformance.md").read_text())[1]
    if recorded.get(CONFORMANCE) != share:
        yield f"{name} must have {share} for: {CONFORMANCE}"


def wrong_statuses():
    numbers = [page.name[:4] for page in decisions()]
    for page in decisions():
        allowed = ["Status: current", *(f"Status: replaced by {number}" for number in numbers if number != page.name[:4])]
        if page.read_text().partition("\n\n")[2].partition("\n")[0] not in allowed:
            yield f"{page.relative_to(ROOT)}: `Status: current` or `Status: replaced by NNNN` of an existing decision must follow the title"


def decisions():
    return sorted(DOCS.glob("decisions/[0-9]*.md"))


def copy(source):
    """Writes the sources of the site into a folder."""
    shutil.copytree(DOCS, source, dirs_exist_ok=True)
    for page in DOCS.rglob("*.md"):

        def inside(link):
            file, _ = target(page, link[0])
            if not file or not file.is_file() or file.is_relative_to(DOCS):
                return link[0]
            # mdBook would replace the ending `.md` in a link.
            name = DOCS / "files" / (str(file.relative_to(ROOT)).removesuffix(".md") + ".txt")
            (source / name.relative_to(DOCS)).parent.mkdir(parents=True, exist_ok=True)
            (source / name.relative_to(DOCS)).write_text(file.read_text(), encoding="utf-8-sig")
            return os.path.relpath(name, page.parent)

        (source / page.relative_to(DOCS)).write_text(LINK.sub(inside, page.read_text()))
    with (source / "SUMMARY.md").open("a") as summary, (source / "decisions/index.md").open("a") as index:
        index.write("\n")
        for page in decisions():
            heading = next(line for line in page.read_text().splitlines() if line.startswith("# "))
            title = f"{page.name[:4]} {heading.removeprefix('# ')}"
            summary.write(f"  - [{title}](decisions/{page.name})\n")
            index.write(f"- [{title}]({page.name})\n")


def build():
    if not shutil.which("mdbook"):
        sys.exit("mdbook was not found. Install it with `cargo install mdbook --locked`.")
    with tempfile.TemporaryDirectory() as folder:
        copy(pathlib.Path(folder) / "docs")
        shutil.copy(ROOT / "book.toml", folder)
        subprocess.run(["mdbook", "build", folder, "--dest-dir", SITE], check=True)
    # The links of the page for missing files begin at the root of a server.
    return broken([page for page in SITE.rglob("*.html") if page.name != "404.html"], hypertext)


if sys.argv[1:] not in ([], ["--check"]):
    sys.exit(__doc__)
problems = list(check()) or ([] if sys.argv[1:] else list(build()))
if problems:
    sys.exit("\n".join(problems))
print("the links, figures and statuses are right" if sys.argv[1:] else f"the site is {SITE}/index.html")
