"""Every relative link in the documentation leads to a file."""

from __future__ import annotations

import re

from tests.architecture.tree import ROOT

LINK = re.compile(r"\]\((?!\w+:)([^)#\s]+)[^)\s]*\)")


def test_no_link_is_broken() -> None:
    pages = [*ROOT.glob("*.md"), *ROOT.glob("[!.]*/README.md"), *(ROOT / "docs").rglob("*.md")]
    links = [(page, target) for page in pages for target in LINK.findall(page.read_text("utf-8"))]
    assert len(links) > 100
    assert [f"{page.name}: {target}" for page, target in links if not (page.parent / target).exists()] == []
