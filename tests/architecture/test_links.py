"""Every relative link in the documentation, and every page that the code names, leads to a file and a heading."""

import re
from pathlib import Path

from tests.support.architecture.tree import ROOT, packages

LINK = re.compile(r"\]\((?!\w+:)([^)\s]+)\)")
MENTION = re.compile(r"\bdocs/[\w/-]+\.md(?:#[\w-]+)?")


def is_broken(target: str, source: Path, folder: Path) -> bool:
    name, _, anchor = target.partition("#")
    page = folder / name if name else source
    if not page.exists() or not anchor:
        return not page.exists()
    headings = re.findall(r"^#+ (.+)", page.read_text("utf-8"), re.MULTILINE)
    return anchor not in {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_no_link_is_broken() -> None:
    pages = [
        *ROOT.glob("*.md"),
        *ROOT.glob("[!.]*/README.md"),
        *ROOT.glob("tests/*/README.md"),
        *(ROOT / "docs").rglob("*.md"),
    ]
    links = [(page, target) for page in pages for target in LINK.findall(page.read_text("utf-8"))]
    assert len(links) > 100
    assert [f"{page.name}: {target}" for page, target in links if is_broken(target, page, page.parent)] == []


def test_the_code_names_only_pages_that_exist() -> None:
    files = [file for package in packages() for file in (ROOT / package).rglob("*.py")]
    mentions = [(file, target) for file in files for target in MENTION.findall(file.read_text("utf-8"))]
    assert mentions
    assert [f"{file.name}: {target}" for file, target in mentions if is_broken(target, file, ROOT)] == []
