"""A run has one result: in the terminal, on its page and in its report."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest
from playwright.sync_api import Page, expect

from quorum.display.formats import MINUS
from quorum.runs.rundir import RunDir
from tests.support.api.serving import Server, serving
from tests.support.browser.browsing import assert_accessible, card, press, tile, visit, wait_until_drawn
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_text, write_book

IDS = "TOY/USD@x", "ALT/USD@x"
ROWS = {
    "total return %": "Total return",
    "with pessimistic fills": "With pessimistic fills",
    "CAGR %": "CAGR",
    "Sharpe": "Sharpe ratio",
    "Sortino": "Sortino ratio",
    "max drawdown %": "Max drawdown",
    "alpha %": "Alpha, annualized",
    "beta": "Beta",
    "mean exposure %": "Mean exposure",
    "trades": "Trades",
    "win rate %": "Win rate",
    "profit factor": "Profit factor",
    "fees paid": "Fees paid",
    "slippage paid": "Slippage paid",
    "stop overrun paid": "Stop overrun paid",
}
"""The page's label for each row of the terminal's table."""
FIGURES = """() => Object.fromEntries([...document.querySelectorAll(".measures tbody tr, .costs > div")].map((row) =>
  [row.querySelector("summary, dt").textContent, [...row.querySelectorAll("td, dd b")].map((x) => x.textContent)]))"""


class Made(NamedTuple):
    server: Server
    folder: Path
    printed: str


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Made]:
    """A turtle and a portfolio, on three years of daily bars that have trends."""
    folder = tmp_path_factory.mktemp("result")
    random = Random(1)
    for each in IDS:
        rows = []
        close = 100.0
        for n, day in enumerate(dates("2021-01-01", 1_100)):
            first = close
            close = round(close * (1 + random.gauss(0.006 if n % 60 < 30 else -0.005, 0.012)), 2)
            rows.append(f"{day},{first},{max(first, close) + 0.5:.2f},{min(first, close) - 0.5:.2f},{close},1e9\n")
        import_text(folder, each, "date,open,high,low,close,volume\n" + "".join(rows))
    for name, ids in (("risk_parity", IDS), ("turtle", IDS[:1])):
        book = write_book(folder, ids, strategy={"rule": name}, venue={"taker_bps": 5, "slippage_bps": 1})
        result = quorum("replay", book, "--out", folder / "runs" / name)
        assert result.code == 0, result
    with serving(folder / "runs") as server:
        yield Made(server, folder / "runs", result.out)


def both(page: Page, made: Made, name: str) -> Iterator[str]:
    """Open a run from the list of runs, and then its report."""
    made.server.log_in(page)
    card(page, "Runs").get_by_role("link", name=name).click()
    page.mouse.move(0, 0)  # a chart that appears under the pointer shows the values there, and not its last ones
    expect(card(page, "Equity")).to_be_visible()
    wait_until_drawn(page)
    yield "page"
    page.goto((made.folder / name / "report.html").as_uri())
    wait_until_drawn(page)
    yield "report"


def test_terminal_page_and_report_have_the_same_figures_and_sentences(tab: Page, made: Made) -> None:
    lines = [each.strip() for each in made.printed.replace("`", "").splitlines()]
    first = next(n for n, each in enumerate(lines) if each.startswith("total return"))
    last = lines.index("", first)
    printed = {label: values for label, *values in (re.split(r"  +", each) for each in lines[first:last])}
    luck, *warnings, _ = lines[last + 1 : -2]  # what was assumed, the speed and the path of the report follow
    notes = quorum("explain", made.folder / "turtle", "--notes").out.replace("`", "").splitlines()
    summary = json.loads((made.folder / "turtle/summary.json").read_bytes())
    pessimistic = f"{summary['pessimistic_return_pct']:,.2f}"
    assert list(printed) == list(ROWS)
    assert printed["with pessimistic fills"] == [pessimistic] != printed["total return %"][:1]
    assert {each.replace("`", "") for each in (*summary["caveats"], *summary["assumptions"])} < set(notes)
    for where in both(tab, made, "turtle"):
        shown = tab.evaluate(FIGURES)
        for label, values in printed.items():
            cells = [each.split()[0].replace(MINUS, "-") for each in shown[ROWS[label]]]
            assert all(a == b for a, b in zip(cells, values, strict=False)), (where, label, cells)
        expect(tile(tab, "Pessimistic fills")).to_contain_text(pessimistic.lstrip("-"))
        expect(card(tab, "Luck or skill")).to_contain_text(luck)
        remarks = card(tab, "Before you quote this")
        assert sorted(remarks.locator("li, .assumed").all_text_contents()) == sorted(notes), where
        assert remarks.locator(".caveats li").all_text_contents() == warnings, where
        expect(tab.locator(".remarks")).to_be_hidden()
        assert_accessible(tab)


def test_a_phone_has_the_result_on_its_first_screen(tab: Page, made: Made) -> None:
    tab.set_viewport_size({"width": 390, "height": 844})
    for _ in both(tab, made, "turtle"):
        for part in (tab.locator(".tiles"), card(tab, "Equity"), card(tab, "Luck or skill").locator(".badge")):
            expect(part).to_be_in_viewport(ratio=0.99)
        assert tab.locator(".tiles").evaluate("x => x.scrollWidth <= x.clientWidth")


def test_a_trade_is_one_click_away_and_has_the_same_candles_in_the_report(tab: Page, made: Made) -> None:
    def prices() -> str:
        press(tab, "Trade 3")
        expect(card(tab, "Trade")).to_contain_text(f"#3 {IDS[0]}")
        wait_until_drawn(tab)
        expect(card(tab, "Chart").get_by_role("button", name="Fills")).to_be_visible()
        return str(re.findall(r"O [\d.]+ ?H [\d.]+ ?L [\d.]+ ?C [\d.]+", card(tab, "Chart").text_content() or "")[0])

    on_page, in_report = (prices() for _ in both(tab, made, "turtle"))
    assert on_page == in_report


def test_the_end_of_a_run_has_the_profit_of_its_last_day(tab: Page, made: Made) -> None:
    *_, before, last = RunDir(made.folder / "risk_parity").curve("equity")[1]
    assert last != before
    made.server.log_in(tab)
    visit(tab, "book", book="run:risk_parity")
    expect(tile(tab, "PnL that day")).to_contain_text(f"{last - before:+,.2f}".replace("-", MINUS))


def test_the_size_that_a_rule_asks_for_is_no_reduction_by_risk(tab: Page, made: Made) -> None:
    made.server.log_in(tab)
    visit(tab, "result", book="run:turtle")
    press(tab, "Trade 3")
    expect(card(tab, "Trade")).to_contain_text("fraction cut")
    approvals = card(tab, "Trade").locator("details", has_text="fraction cut").all_text_contents()
    assert [each.startswith("Risk reduced it") for each in approvals] == [False, False, False, True]
    assert ["_pct cut" in each for each in approvals] == [False, False, False, True]  # the fourth unit meets a limit


def test_a_portfolio_opens_on_its_weights_and_contributions(tab: Page, made: Made) -> None:
    total = json.loads((made.folder / "risk_parity/summary.json").read_bytes())["metrics"]["total_return_pct"]
    for _ in both(tab, made, "risk_parity"):
        expect(card(tab, "Equity")).to_contain_text(re.compile(r"Held weights.*ALT \d\d.*TOY \d\d"))
        parts = card(tab, "Instruments").locator("tbody td:last-child").all_text_contents()
        assert sum(float(each.split()[0].replace(MINUS, "-")) for each in parts) == pytest.approx(total, abs=0.011)
        press(card(tab, "Instruments"), IDS[1])
        expect(card(tab, "Chart").locator("time-chart")).to_contain_text(IDS[1])


def test_the_page_offers_the_report(tab: Page, made: Made) -> None:
    made.server.log_in(tab)
    visit(tab, "result", book="run:turtle")
    with tab.expect_download() as download:
        tab.get_by_role("link", name="Download the report").click()
    assert download.value.suggested_filename == "turtle.html"
    assert download.value.path().read_bytes() == (made.folder / "turtle/report.html").read_bytes()


def test_a_changed_log_is_flagged_and_an_unfinished_run_opens_its_timeline(
    tab: Page, made: Made, tmp_path: Path
) -> None:
    sums = shutil.copytree(made.folder / "turtle", tmp_path / "changed") / "log/SHA256SUMS"
    sums.write_text("0" * 64 + sums.read_text()[64:])
    (shutil.copytree(made.folder / "turtle", tmp_path / "failed") / "summary.json").unlink()
    with serving(tmp_path) as server:
        server.log_in(tab)
        visit(tab, "result", book="run:changed")
        expect(tab.locator(".caveats").first).to_contain_text("quorum audit")
        visit(tab, "result", book="run:failed")
        expect(card(tab, "Moment")).to_be_visible()
        tab.goto("about:blank")
