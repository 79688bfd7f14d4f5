"""What the chart of a book draws, read from the pixels of its canvas."""

import csv
import json
import math
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from quorum.display.formats import number
from quorum.reports.pages.outputs import finish
from quorum.runs.study import Study, StudyRow
from tests.support.api.serving import Server, serving
from tests.support.browser.browsing import DEFUSED, HOSTILE, assert_accessible, card, press, visit, wait_until_drawn
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, summary_of, write_book
from tests.support.replay.fake_run import START, FakeRun, book_of
from tests.support.tiers import sized

IDS = "TOY/USD@x", "ALT/USD@x"
START_S = 1_709_251_200
BAR_S = 900
BARS = 288
WANTS = f"LONG if 10 <= (bar.time - {START_S}) / {BAR_S} % 48 < 30 + 5 * bar.instrument else FLAT"
"""Buys at the open of bars 11, 59 and so on, and sells the first instrument 20 bars later, the second 25."""
DIGESTS = """all => all.filter((each) => each.width && each.height).map((each) => {
  const pixels = new Int32Array(each.getContext("2d").getImageData(0, 0, each.width, each.height).data.buffer);
  return `${each.width} by ${each.height}: ${pixels.reduce((sum, pixel) => (Math.imul(sum, 31) + pixel) | 0)}`;
})"""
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
    (folder / "news.csv").write_text("ts,source,title\n2024-02-20T00:01:00Z,wire,Toy coin opens a new office\n")
    assert quorum("import", "news", folder / "news.csv", "--key", "TOY", "--into", folder / "archive").code == 0
    summary_of(
        write_book(
            folder, IDS, WANTS, "gain=roc(5)", features={"bar_s": BAR_S}, risk={"order_pct": 10}, mark_every_min=60
        )
    )
    with serving(folder / "run") as server:
        yield server


@pytest.fixture(autouse=True)
def _trusted(toy: Server) -> None:
    assert quorum("strategy", "trust", Path(str(toy.sources.all()[0].folder)).with_name("rule.py")).code == 0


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


def test_a_timeframe_is_chosen_among_those_that_the_data_allow_and_kept_in_the_url(tab: Page, toy: Server) -> None:
    toy.log_in(tab)
    visit(tab, "book")
    timeframe = tab.get_by_label("Timeframe")
    chart = tab.locator("time-chart")
    expect(timeframe.locator("option")).to_have_text(["Auto", "15m", "30m", "1h", "2h", "4h", "1D"])
    timeframe.select_option("1h")
    expect(tab).to_have_url(re.compile("timeframe=1h"))
    tab.reload()
    expect(timeframe).to_have_value("1h")
    expect(chart).to_contain_text(f"{IDS[0]} · 1h")
    wait_until_drawn(tab)
    assert tab.evaluate(PATCHES, "long") == pytest.approx([(n + 0.5) / 72 for n in range(2, 72, 12)], abs=0.005)
    press(tab, "Zoom in")
    expect(tab).to_have_url(re.compile("timeframe=1h.*from="))
    timeframe.select_option("Auto")
    expect(chart).to_contain_text(f"{IDS[0]} · 15m")
    visit(tab, "book", timeframe="1m")
    expect(timeframe).to_have_value("")
    expect(card(tab, "Chart")).to_contain_text("do not allow")


def test_an_old_headline_stretches_neither_the_period_nor_the_coverage(tab: Page, toy: Server) -> None:
    toy.log_in(tab)
    visit(tab, "book")
    expect(tab.locator("main")).to_contain_text("2024-03-01 00:15")
    assert "2024-02-20" not in tab.locator("main > *").first.inner_text()
    visit(tab, "inbox", book=toy.sources.all()[0].id)
    expect(card(tab, "Data coverage").get_by_role("listitem")).to_contain_text(["100.00", "100.00"])
    expect(card(tab, "Data coverage")).not_to_contain_text("gap")


def test_a_daily_run_has_one_drawdown_and_one_last_day(tab: Page, tmp_path: Path) -> None:
    """The candles are weeks, the last of which has a dip. The closing mark is at midnight after the last session."""
    days = [*dates("2022-01-03", 5), *dates("2024-01-08", 5)]
    import_bars(tmp_path, IDS[0], [f"{day}T15:00:00Z" for day in days], [*[100] * 8, 80, 90])
    summary = summary_of(write_book(tmp_path, IDS[:1], risk={"order_pct": 10}))
    with serving(tmp_path / "run") as server:
        server.log_in(tab)
        visit(tab, "book")
        expect(tab.locator(".beside")).to_contain_text(re.compile(r"Drawdown\s*1.00"))
        expect(tab.locator("time-chart")).to_contain_text(re.compile(r"Drawdown\s*1.00.*candle\s*2.00"))
        end = summary["end"][:19].replace("T", " ")
        expect(tab.locator("main")).to_contain_text(f"to {end}")
        expect(tab.locator(".slider time")).to_have_text(end)
        tab.goto("about:blank")


def test_many_instruments_take_few_rows(tab: Page, toy: Server, tmp_path: Path) -> None:
    ids = [f"S{n}/USD@x" for n in range(7)]
    for n, each in enumerate(ids):
        import_bars(tmp_path, each, dates("2024-01-01", 3), [100, 100, 100 + n])
    summary_of(write_book(tmp_path, ids, risk={"order_pct": 10}))
    with serving(tmp_path / "run", Path(str(toy.sources.all()[0].folder))) as server:
        server.log_in(tab)
        visit(tab, "book")
        others = tab.get_by_role("group", name="Other positions").get_by_role("button")
        expect(others).to_have_text(ids[:1:-1])
        press(tab, "Show all 6")
        expect(others).to_have_text(ids[:0:-1])
        visit(tab, "books", runs=",".join(each.id for each in server.sources.all()))
        expect(tab.locator("tr").filter(has_text=re.compile("^Instruments"))).to_have_text(
            [re.compile("7: S0.*2: ALT")]
        )
        tab.goto("about:blank")


def test_an_arena_keeps_its_columns_and_sorts_them_as_numbers(tab: Page, tmp_path: Path) -> None:
    cells = {"a": number(-1), "b": "10.5 (1 to 20)", "c": number(-2), "d": "10.25"}
    Study("arena", "", [], [StudyRow({}, {}, cells={"name": x, "gain": y}) for x, y in cells.items()]).write(tmp_path)
    with serving(tmp_path) as server:
        server.log_in(tab)
        visit(tab, "study", study=next(each.id for each in server.sources.runs.all() if each.study))
        press(tab, "gain")
        expect(tab.locator("td:first-child")).to_have_text(list("bdac"))
        tab.goto("about:blank")


def picture(page: Page) -> list[str]:
    """Return a digest of every pane and axis, and the values that are read out."""
    page.mouse.move(0, 0)
    wait_until_drawn(page)
    chart = page.locator("time-chart")
    return [chart.inner_text(), *chart.locator("canvas").evaluate_all(DIGESTS)]


def test_after_any_actions_the_chart_equals_a_fresh_load_of_its_url(tab: Page, toy: Server) -> None:
    toy.log_in(tab)
    visit(tab, "book")
    chart = tab.locator("time-chart")

    def scroll() -> None:
        chart.hover(position={"x": 300, "y": 60})
        tab.mouse.wheel(0, -300)

    def drag() -> None:
        chart.drag_to(chart, source_position={"x": 300, "y": 60}, target_position={"x": 520, "y": 60}, steps=4)

    actions: dict[str, Callable[[], object]] = {
        "zoom": lambda: press(tab, "Zoom in"),
        "scroll": scroll,
        "drag": drag,
        "key": lambda: chart.press("ArrowRight"),
        "trade": lambda: press(tab, "Trade 4"),
        "timeframe": lambda: tab.get_by_label("Timeframe").select_option("1h"),
        "layer": lambda: press(tab, "Indicators"),
        "scale": lambda: press(tab, "Log"),
        "slider": lambda: tab.get_by_role("slider").fill("400"),
        "back": tab.go_back,
    }
    expect(tab).to_have_url(re.compile("book="))
    before = picture(tab)
    for name, act in actions.items():
        url = tab.url
        act()
        expect(tab).not_to_have_url(url)
        now = picture(tab)
        assert now != before, name
        before = now
        if name in sized(("drag", "scale", "back"), nightly=tuple(actions)):
            with tab.context.new_page() as fresh:
                fresh.goto(tab.url)
                assert dict(enumerate(now)) == dict(enumerate(picture(fresh))), (name, tab.url)


def test_trades_sort_filter_export_and_add_up(tab: Page, toy: Server) -> None:
    toy.log_in(tab)
    visit(tab, "book")
    folder = Path(str(toy.sources.all()[0].folder))
    trades = card(tab, "Trades")
    logged = csv.DictReader((folder / "round_trips.csv").read_text().splitlines())
    won = sorted(
        (float(x["net_pnl"]), x["number"]) for x in logged if x["instrument"] == IDS[1] and float(x["net_pnl"]) > 0
    )[::-1]
    press(trades, "Result")
    trades.get_by_label("Only").select_option("winners")
    trades.get_by_label("Find").press_sequentially("alt/")
    expect(trades.locator("td:first-child")).to_have_text([number for _, number in won])
    with tab.expect_download() as download:
        press(trades, "Export CSV")
    assert [
        (float(x["Result"]), x["Trade"]) for x in csv.DictReader(download.value.path().read_text().splitlines())
    ] == won
    trades.get_by_text("LONG", exact=True).first.click()
    expect(card(tab, "Trade")).to_contain_text(f"#{won[0][1]} {IDS[1]}")
    expect(tab.locator("time-chart")).to_contain_text(re.compile(r"ALT/USD.*Volume.*ROC 5"))
    with tab.expect_download() as download:
        press(card(tab, "Instruments"), "Export CSV")
    parts = [float(x["Contribution"]) for x in csv.DictReader(download.value.path().read_text().splitlines())]
    total_pct = json.loads((folder / "summary.json").read_text())["metrics"]["total_return_pct"]
    assert sum(parts) == pytest.approx(round(total_pct, 2), abs=1e-6), "the rounded parts add up to the total shown"
    assert_accessible(tab)


def test_a_reason_in_a_report_cannot_become_markup(tab: Page, tmp_path: Path) -> None:
    run = FakeRun(tmp_path / "run", book_of(IDS[0]))
    run.price(IDS[0], START, 100.0)
    run.fill(run.order(IDS[0], START + 1, "buy", "1", reason=f'</script>", {HOSTILE}'), START + 2, "100")
    finish(run.write(), {})
    tab.goto((run.root / "report.html").as_uri())
    press(tab, "Trade 1")
    for name in ("Trades", "Trade"):
        expect(card(tab, name)).to_contain_text(f'</script>", {DEFUSED}')
