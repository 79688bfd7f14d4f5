"""The runbook's pages, its index and the alerts match."""

from __future__ import annotations

import re

from quorum.connectors.alerts.message import KINDS
from tests.support.architecture.tree import ROOT

DOCS = ROOT / "docs"
PAGES = {path.stem: path.read_text("utf-8") for path in (DOCS / "runbook").glob("*.md")}
INDEX = PAGES.pop("README")


def test_every_page_is_in_the_index() -> None:
    assert PAGES.keys() == set(re.findall(r"\| \[(\S+)\]\(\1\.md\) \|", INDEX))


def test_every_alert_names_a_page_that_quotes_it() -> None:
    for headline, page in KINDS.values():
        assert not page or (DOCS / f"{page}.md").is_file()
        assert not page.startswith("runbook/") or f'"{headline}"' in PAGES[page.removeprefix("runbook/")]
