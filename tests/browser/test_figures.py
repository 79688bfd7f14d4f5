"""The offline pages of sweeps, experiments, arenas and gaps draw their charts, and read out the right values."""

import json
from collections.abc import Mapping, Sequence
from decimal import Decimal
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from quorum.books.combinations import settings_of
from quorum.display.formats import MINUS, percent
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.pages.sweep import MAX_LABELLED, STOPPED
from quorum.research.gap.chain import Gap, GapCause, GapLink
from quorum.research.gap.page import write_gap
from quorum.schemas.book.parse import Scalar
from tests.support.browser.browsing import DEFUSED, HOSTILE, assert_accessible, press, wait_until_drawn
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, write_book
from tests.support.research.sweeps import write_page

TOY = "TOY/USD@x"


def open_file(page: Page, path: Path) -> None:
    page.goto(path.as_uri())
    wait_until_drawn(page)


def open_sweep(page: Page, folder: Path, varied: Mapping[str, Sequence[Scalar]]) -> None:
    """Open a sweep whose returns rise from -2 % in steps of 1 %. Its first run never traded."""
    outcomes = [
        SweepOutcome(
            setting=setting, fills=n, metrics={"total_return_pct": n - 2.0, "max_drawdown_pct": 1.5, "sharpe": None}
        )
        for n, setting in enumerate(settings_of(varied))
    ]
    write_page(outcomes, folder / "sweep.html")
    open_file(page, folder / "sweep.html")


def test_one_setting_is_drawn_to_scale_and_its_lines_can_be_read_and_hidden(tab: Page, tmp_path: Path) -> None:
    open_sweep(tab, tmp_path, {"period": [10, 50, 20]})
    markers = tab.locator(".curve").first.locator("text, circle")
    left, middle, right = markers.evaluate_all("all => all.map((x) => (x.x?.baseVal[0] ?? x.cx.baseVal).value)")
    assert (middle - left) / (right - left) == pytest.approx(0.25)
    expect(markers.first).to_have_text(STOPPED)

    markers.first.hover(force=True)
    expect(tab.locator(".readout b")).to_have_text(["period 10", f"{MINUS}2", "1.5"])
    assert_accessible(tab)

    press(tab, "return %")
    expect(tab.locator(".curve")).to_have_count(1)
    tab.get_by_role("columnheader", name="period").click()
    expect(tab.locator("#rows td:first-child")).to_have_text(["50", "20", "10"])


@pytest.mark.parametrize("columns", [3, MAX_LABELLED + 1])
def test_a_heat_map_reads_out_the_cell_under_the_pointer(tab: Page, tmp_path: Path, columns: int) -> None:
    open_sweep(tab, tmp_path, {"period": range(columns), "mode": ["x", HOSTILE]})
    cells = tab.locator(".heat")
    expect(cells).to_have_count(2 * columns)
    expect(cells.first).to_contain_text(STOPPED)

    cells.nth(columns + 2).hover()
    expect(tab.locator("figure .caption")).to_have_text(f"period 2, mode {DEFUSED}: {percent(3)}")
    assert_accessible(tab)


def test_many_settings_get_a_chart_each(tab: Page, tmp_path: Path) -> None:
    open_sweep(tab, tmp_path, {name: [1, 2] for name in "abcdef"})
    expect(tab.locator("svg.lines")).to_have_count(6)
    expect(tab.locator(".readout").first.locator("b")).to_have_text(["a 2", "30", "61", "45.5"])


def test_a_script_that_got_into_the_markup_does_not_run(tab: Page, tmp_path: Path, complaints: list[str]) -> None:
    complaints.append("Content Security Policy")
    open_sweep(tab, tmp_path, {"a": [1, 2]})
    planted = """
        <script>window.ran = true</script>
        <script src="data:text/javascript,window.ran=true"></script>
        <script type="module" src="data:text/javascript,window.ran=true"></script>
    """
    path = tmp_path / "sweep.html"
    path.write_text(path.read_text("utf-8").replace("</body>", f"{planted}</body>"), "utf-8")
    open_file(tab, path)
    assert tab.evaluate("window.ran") is None


def rising_market(folder: Path, **settings: object) -> Path:
    """Write 60 days of rising prices, and return a book that trades them."""
    import_bars(folder, TOY, dates("2022-01-01", 60), range(100, 160))
    return write_book(folder, [TOY], "LONG", "", **settings)


def test_an_arena_reads_out_its_entrants_and_hides_them(tab: Page, tmp_path: Path) -> None:
    voting = {"models": {"trend": {"kind": "trend"}}, "analysts": {"models": ["trend"]}, "consensus": {"agree": 1}}
    book = rising_market(tmp_path, features={"ema_fast": 2, "ema_slow": 12}, **voting)
    result = quorum("arena", book, "--samples=1", "--workers=1", "--json", "--out", tmp_path / "arena")
    returns = {each["name"]: each["return_pct"]["value"] for each in json.loads(result.out)["standings"]}
    open_file(tab, tmp_path / "arena/arena.html")
    readings = tab.locator(".overlay span")
    expect(readings).to_have_text([f"{name} {percent(returns[name])}" for name in ("trend", "coin", "buy and hold")])
    assert_accessible(tab)

    for name in returns:
        press(tab, name)
    expect(readings).to_have_count(0)


def test_an_experiments_chains_share_an_entry_of_the_legend(tab: Page, tmp_path: Path) -> None:
    validation = {"method": "cross_validation", "groups": 3, "test_groups": 2}
    matrix = tmp_path / "matrix.yaml"
    matrix.write_text(json.dumps({"books": [rising_market(tmp_path).name], "validation": validation}))
    assert quorum("sweep", matrix, "--workers=1", "--out", tmp_path / "experiment").code == 0
    open_file(tab, tmp_path / "experiment/experiment.html")
    expect(tab.locator(".legend button")).to_have_text(["out of sample", "winner, in hindsight", "buy and hold"])
    expect(tab.locator(".overlay span")).to_have_count(3)
    assert_accessible(tab)


def test_a_gap_falls_from_the_backtests_profit_to_the_live_profit(tab: Page, tmp_path: Path) -> None:
    def part(amount: int, profit: int) -> GapCause:
        return GapCause(Decimal(amount), [GapLink("step", "a step", Decimal(amount), Decimal(profit), [], (0, 0))])

    gap = Gap(
        book="b",
        currency="USD",
        capital=Decimal(1_000),
        start=0,
        end=1,
        backtest=Decimal(60),
        live=Decimal(-20),
        gap=Decimal(-80),
        parts={"latency": part(20, 80), "fees": part(-100, -20)},
        market_events=None,
        incidents=[],
        caveats=[],
    )
    write_gap(gap, tmp_path / "gap.html")
    open_file(tab, tmp_path / "gap.html")

    # The scale runs from -20 to 80, so one percent of it is one dollar.
    percent_px = tab.locator(".fall").first.evaluate("x => x.offsetWidth") / 100
    bars = tab.locator(".fall i").evaluate_all("all => all.flatMap((x) => [x.offsetLeft, x.offsetWidth])")
    assert [each / percent_px for each in bars] == pytest.approx([20, 60, 80, 20, 0, 100, 0, 20], abs=1)
    assert_accessible(tab)
