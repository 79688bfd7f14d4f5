"""A press release keeps its headline and its figures, and loses its letterhead."""

import pytest

from quorum.connectors.sources.releases import release_text
from tests.support.clones import recorded

LETTERHEAD = (
    "Exhibit 99.1",
    "Norvane, Inc., 100 Example Parkway, Suite 400",
    "For more information, please write to the office of our chief financial officer at ir@example.com",
    "NEWS RELEASE",
)
HEADLINE = "NORVANE REPORTS FOURTH QUARTER RESULTS"
LEAD = "EXAMPLETON - Norvane today reported revenue of $412 million, and said that it expects less in the next quarter."


@pytest.mark.parametrize("form", ["<p>{}</p>", "<div><font>{}</font></div>", "{}<br/>", "{}\n\n"])
def test_a_release_begins_with_its_headline(form: str) -> None:
    markup = "".join(map(form.format, (*LETTERHEAD, HEADLINE, LEAD, "Second paragraph.")))
    assert release_text(markup) == f"{HEADLINE} {LEAD} Second paragraph."


def test_a_release_without_prose_keeps_its_table() -> None:
    assert release_text("<p>Exhibit 99.1</p><tr><td>Units</td><td>1,200</td></tr>") == "Units 1,200"


def test_buckles_release_has_its_figures_at_the_start() -> None:
    start = release_text(recorded("dgunning/edgartools", "data/html/BuckleInc.8-K.EX99.1.html"))[:400]
    assert ("million" in start, "Fax" in start) == (True, False)
