"""The league of a folder of `quorum ask`, on the Models page and in its report."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from playwright.sync_api import Page, expect

from quorum.reports.league.table import League
from quorum.reports.pages.league import league_cells
from tests.support.api.serving import serving
from tests.support.browser.browsing import assert_accessible, card, press, visit, wait_until_drawn

NARROW_PX = 360
MINUS = "\N{MINUS SIGN}"


@pytest.fixture(params=["page", "report"])
def page(request: pytest.FixtureRequest, tab: Page, ask_folder: Path) -> Iterator[Page]:
    if request.param == "report":
        tab.goto((ask_folder / "report.html").as_uri())
        wait_until_drawn(tab)
        yield tab
        return
    with serving(ask_folder) as server:
        server.log_in(tab)
        visit(tab, "models")
        yield tab
        tab.goto("about:blank")


def test_the_league_shows_the_terminals_cells_and_a_rows_calls(page: Page, ask_folder: Path) -> None:
    league = msgspec.convert(json.loads((ask_folder / "summary.json").read_bytes())["league"], League)
    shown = card(page, "League")
    expect(shown).to_contain_text(league.finding)
    _, *cells = league_cells(league)
    rows = [row.locator("th, td").all_text_contents() for row in shown.locator("tbody tr").all()]
    assert [tuple(cell.replace(MINUS, "-") for cell in row) for row in rows] == cells
    for row, (label, *_) in zip(league.rows, cells, strict=True):
        expect(shown.locator("time-chart")).to_contain_text(f"{label} {row.following:+,.2f}".replace(" -", f" {MINUS}"))

    press(page, "seer")
    calls = card(page, "Calls of seer")
    expect(calls.get_by_text("right", exact=True)).to_have_count(4)
    expect(calls.get_by_text("on NVDA: <img src=x onerror=alert(1)></script>")).to_have_count(4)
    expect(card(page, "Calibration of seer")).to_contain_text("Right in 4 of 4 calls")
    assert_accessible(page)
    calls.get_by_role("combobox", name="Show").select_option("open")
    expect(calls.locator("tbody tr")).to_have_text([re.compile("2026-02-13.*open")])

    shown.get_by_role("row", name="gone").get_by_role("cell").first.click()
    expect(card(page, "Calls of gone (retired)").locator("tbody tr")).to_have_count(2)
    page.go_back()
    expect(calls).to_be_visible()


def test_on_a_phone_nothing_is_off_the_side_and_a_tap_leads_to_the_calls(page: Page) -> None:
    page.set_viewport_size({"width": NARROW_PX, "height": 640})
    card(page, "League").get_by_role("button", name="fool").click()
    calls = card(page, "Calls of fool")
    expect(calls.locator("tbody tr").first).to_be_in_viewport()
    for table in card(page, "League"), calls:
        edges = table.locator("tbody :is(th, td)").evaluate_all(
            "all => all.map((x) => x.getBoundingClientRect().right)"
        )
        assert 0 < max(edges) <= NARROW_PX
