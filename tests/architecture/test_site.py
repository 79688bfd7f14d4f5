"""The site's navigation lists every page once. `make docs` checks the links."""

import re

from tests.support.architecture.tree import ROOT


def test_every_page_is_in_the_navigation_once() -> None:
    navigation = (ROOT / "mkdocs.yml").read_text("utf-8").partition("\nnav:\n")[2]
    pages = [page.relative_to(ROOT / "docs").as_posix() for page in (ROOT / "docs").rglob("*.md")]
    assert sorted(re.findall(r"\S+\.md", navigation)) == sorted(pages), "add each page to `nav` in mkdocs.yml"
