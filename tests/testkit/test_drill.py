"""The runbook's pages, the drills and the alerts match. tests/integration/test_drills.py runs the drills."""

from __future__ import annotations

import re

import pytest

from quorum.connectors.alerts.message import KINDS
from quorum.drills import DRILL_ADDRESS
from quorum.testkit.drills.incidents import DRILLS
from tests.cli.commands import ROOT, quorum, refusal
from tests.testkit.drills import REMEDIES

DOCS = ROOT / "docs"
PAGES = {path.stem: path.read_text("utf-8") for path in (DOCS / "runbook").glob("*.md")}
INDEX = PAGES.pop("README")


def test_every_page_has_a_drill_and_is_in_the_index() -> None:
    assert DRILLS.keys() == REMEDIES.keys() <= PAGES.keys() == set(re.findall(r"\| \[(\S+)\]\(\1\.md\) \|", INDEX))
    assert [line.split()[0] for line in quorum("ops", "drill").out.splitlines()] == list(DRILLS)


def test_every_alert_names_a_page_that_quotes_it() -> None:
    for headline, page in KINDS.values():
        assert not page or (DOCS / f"{page}.md").is_file()
        assert not page.startswith("runbook/") or f'"{headline}"' in PAGES[page.removeprefix("runbook/")]


@pytest.mark.parametrize("name", REMEDIES)
def test_a_remedy_uses_only_commands_from_its_page(name: str) -> None:
    commands = set(re.findall(r"quorum (?!ops drill)\w+ \w+", REMEDIES[name]))
    assert [command for command in commands if command not in PAGES[name]] == []


def test_mistakes_get_one_sentence(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "did you mean stopped-book?" in refusal("ops", "drill", "stoped-book")
    assert "this shell is in no drill" in refusal("ops", "drill", "done")
    monkeypatch.setenv(DRILL_ADDRESS, "http://127.0.0.1:9/token")
    assert "the drill has ended" in refusal("ops", "drill", "restart", "desk")
