"""What the chart of a book draws, read from the pixels of its canvas."""

from __future__ import annotations

import math
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.api.serving import Server, serving
from tests.browser.browsing import card, press, visit, wait_until_drawn
from tests.cli.commands import quorum
from tests.cli.markets import import_bars, summary_of, write_book

IDS = "TOY/USD@x", "ALT/USD@x"
START_S, BAR_S, BARS = 1_709_251_200, 900, 288
WANTS = f"LONG if 10 <= (bar.time - {START_S}) / {BAR_S} % 48 < 30 + 5 * bar.instrument else FLAT"
"""Buys at the open of bars 11, 59 and so on, and sells the first instrument 20 bars later, the second 25."""
PATCHES = """name => {
  const chart = document.querySelector("time-chart"), canvas = chart.querySelector("canvas");
  const wanted = getComputedStyle(chart).getPropertyValue(`--${name}`).match(/\\w\\w/g).map((x) => parseInt(x, 16));
  const { data, width } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
  const columns = new Set();
  for (let i = 0; i < data.length; i += 4) {
    if (wanted.every((part, j) => Math.abs(data[i + j] - part) < 4)) columns.add((i / 4) % width);
  }
  const sorted = [...columns].sort((a, b) => a - b);
  const rights = sorted.filter((x) => !columns.has(x + 1));
  return sorted.filter((x) => !columns.has(x - 1)).map((left, n) => (left + rights[n] + 1) / 2 / width);
}"""
"""Returns the middle of each patch of a theme's colour in the pane of prices, as a share of the pane's width."""


@pytest.fixture(scope="module")
def toy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server for three days of two instruments, and a headline from ten days before."""
    folder = tmp_path_factory.mktemp("toy")
    closes = [round(100 + 5 * math.sin(n / 6), 2) for n in range(BARS)]
    for each in IDS:
        import_bars(folder, each, (str(START_S + BAR_S * n) for n in range(BARS)), closes)
    (folder / "news.csv").write_text("ts,source,title\n2024-02-20T00:00:00Z,wire,Toy coin opens a new office\n")
    assert quorum("import", "news", folder / "news.csv", "--key", "TOY", "--into", folder / "archive").code == 0
    summary_of(write_book(folder, IDS, WANTS, features={"bar_s": BAR_S}, risk={"order_pct": 10}, mark_every_min=60))
    with serving(folder / "run") as server:
        yield server


def assert_arrows(page: Page, held: int, bars: int) -> None:
    """Check that the last `bars` bars fill the pane, and that each of their trades has its arrow on its bar."""
    wait_until_drawn(page)
    for colour, first in (("long", 11), ("short", 11 + held)):
        expected = [(n + 0.5) / bars for n in range(first, bars, 48)]
        assert page.evaluate(PATCHES, colour) == pytest.approx(expected, abs=0.015), (colour, page.url)


def test_arrows_stay_on_their_bars_whatever_was_drawn_before(tab: Page, toy: Server) -> None:
    toy.log_in(tab)
    visit(tab, "book")
    assert_arrows(tab, 20, BARS)
    for period, bars in (("Day", 96), ("All", BARS), ("Day", 96)):
        press(tab, period)
        expect(tab.get_by_role("button", name=period, exact=True)).to_have_attribute("aria-pressed", "true")
        assert_arrows(tab, 20, bars)
    press(tab, "Dark theme")
    assert_arrows(tab, 20, 96)
    visit(tab, "book", instrument=IDS[1])
    assert_arrows(tab, 25, BARS)


def test_an_old_headline_stretches_neither_the_period_nor_the_coverage(tab: Page, toy: Server) -> None:
    toy.log_in(tab)
    visit(tab, "book")
    expect(tab.locator("main")).to_contain_text("2024-03-01 00:15")
    assert "2024-02-20" not in tab.locator("main > *").first.inner_text()
    visit(tab, "inbox", book=toy.sources.all()[0].id)
    expect(card(tab, "Data coverage").get_by_role("listitem")).to_contain_text(["100.00", "100.00"])
    expect(card(tab, "Data coverage")).not_to_contain_text("gap")
