"""The runbook's sections, its index and the alerts match. test_links.py checks that each cited section exists."""

import re

from quorum.connectors.alerts.message import KINDS
from tests.support.architecture.tree import ROOT

RUNBOOK = "docs/runbook.md"
INDEX, *PARTS = (ROOT / RUNBOOK).read_text("utf-8").split("\n## ")
SECTIONS = {part.partition("\n")[0].lower().replace(" ", "-"): " ".join(part.split()) for part in PARTS}


def test_every_section_is_in_the_index() -> None:
    assert SECTIONS.keys() == set(re.findall(r"\| \[[^]]+\]\(#(\S+)\) \|", INDEX))


def test_every_alert_names_a_section_that_quotes_it() -> None:
    for headline, section in KINDS.values():
        page, _, anchor = section.partition("#")
        assert not page or (ROOT / page).is_file()
        assert page != RUNBOOK or f'"{headline}"' in SECTIONS[anchor]
