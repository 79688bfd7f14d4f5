"""The data of a chart, against what the rule logged and what the replay wrote."""

import asyncio
import json
import math
from pathlib import Path
from shutil import copytree
from typing import Any

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from quorum.api.chart.indicators import WITHOUT_DIVIDENDS, ChartIndicators
from quorum.api.chart.trades import Trades
from quorum.api.chart.view import chart_of
from quorum.projection.candles import candle_of
from quorum.projection.timeline.run_loader import read_timeline
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.pages.chart import Chart, extremes
from quorum.reports.pages.tear_sheet import read_tear_sheet
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import PositionWanted
from quorum.strategies.library import library
from tests.support.api.serving import serving
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, import_text, summary_of, write_book

pytestmark = pytest.mark.slow
BTC = "BTC/USD@x"
DAYS = dates("2024-01-01", 200)
SPLIT = 120
CLOSES = [round(50 + 6 * math.sin(n / 7) + math.sin(n), 2) for n in range(200)]
"""In the range of an RSI, which must get its own pane anyway."""


def replayed(folder: Path, rule: str, **changes: Any) -> Timeline:
    summary_of(write_book(folder, [BTC], strategy={"rule": rule}, **changes))
    return read_timeline(folder / "run")


def drawn(timeline: Timeline, most: int = 500, indicators: ChartIndicators | None = None) -> Chart:
    chart = chart_of(timeline, BTC, *timeline.priced, most)
    asyncio.run((indicators or ChartIndicators(timeline, BTC, is_live=False)).draw(timeline, chart))
    return chart


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with an archive of one instrument that splits 2 for 1."""
    made = tmp_path_factory.mktemp("split")
    closes = [each / (1 + (n >= SPLIT)) for n, each in enumerate(CLOSES)]
    rows = (f"{day},{x},{x + 0.1:.3f},{x - 0.1:.3f},{x},1e9\n" for day, x in zip(DAYS, closes, strict=True))
    import_text(made, BTC, "date,open,high,low,close,volume\n" + "".join(rows))
    (made / "actions.csv").write_text(f"Date,Dividends,Stock Splits\n{DAYS[SPLIT]},0,2\n")
    result = quorum("import", "actions", made / "actions.csv", "--instrument", BTC, "--into", made / "archive")
    assert result.code == 0, result
    return made


def test_a_line_has_the_values_that_the_rule_logged_also_after_a_dividend(folder: Path, tmp_path: Path) -> None:
    copytree(folder / "archive", tmp_path / "archive")
    (tmp_path / "paid.csv").write_text(f"date,symbol,action,value\n{DAYS[SPLIT + 3]},BTC,dividend,2\n")
    assert (
        quorum("import", "actions", tmp_path / "paid.csv", "--instrument", BTC, "--into", tmp_path / "archive").code
        == 0
    )
    timeline = replayed(tmp_path, "rsi_reversion")
    chart = drawn(timeline)
    by_time = dict(zip(chart.candles.time_s, chart.lines[0].values, strict=True))
    answer = timeline.of(PositionWanted)[-1]
    assert answer.observed_at > timeline.of(CorporateActionApplied)[1].observed_at
    assert answer.reason.endswith(f"strength {by_time[candle_of(answer.observed_at, 86_400)]:.6g}")

    # Averages of `adjusted_close` would drift away from the candles.
    chart = drawn(replayed(tmp_path, "ema_cross"))
    assert [(line.pane, len(line.values)) for line in chart.lines] == [("", len(chart.candles.time_s))] * 2
    assert chart.notes == [WITHOUT_DIVIDENDS]


def test_an_oscillator_has_its_own_pane_and_the_values_that_the_rule_logged(folder: Path) -> None:
    timeline = replayed(folder, "rsi_reversion")
    chart = drawn(timeline)
    (line,) = chart.lines
    assert (line.pane, line.guides, chart.notes) == ("RSI 14", [30, 55], [])
    by_time = dict(zip(chart.candles.time_s, line.values, strict=True))
    answers = timeline.of(PositionWanted)
    assert answers[-1].observed_at > chart.shares.splits[0][0] > answers[1].observed_at
    for answer in answers:
        assert answer.reason.endswith(f"strength {by_time[candle_of(answer.observed_at, 86_400)]:.6g}")
    (weekly,) = drawn(timeline, 30).lines
    assert weekly.low[3] == min(np.array(line.values)[21:28]), "1 January 2024 is a Monday"


def test_prices_and_averages_are_in_the_shares_of_the_end_of_the_view(folder: Path) -> None:
    timeline = replayed(folder, "sma_cross")
    chart = drawn(timeline)
    first = timeline.priced[0]
    assert chart.candles.close == pytest.approx([each / 2 for each in CLOSES])
    assert [each.pane for each in chart.lines] == ["", ""]
    for line in chart.lines:
        period = int(line.name.removeprefix("SMA "))
        assert line.values[SPLIT + 2] == pytest.approx(np.mean(chart.candles.close[: SPLIT + 3][-period:]))
    assert [each.sentence[:14] for each in chart.markers if each.kind == "split"] == ["Split: 2 for 1"]
    assert chart_of(timeline, BTC, first, first + 49 * NS_PER_DAY, 500).candles.close == CLOSES[:50]


def test_zones_begin_where_they_were_confirmed_also_in_a_growing_log(folder: Path) -> None:
    whole = replayed(folder, "smart_money")
    chart = drawn(whole)
    gaps = [each for each in chart.boxes if each.name.startswith("Fair value gap") and each.kind == "bullish"]
    assert gaps
    for gap in gaps:
        n = chart.candles.time_s.index(gap.start_s // 86_400 * 86_400)
        assert (gap.bottom, gap.top) == (chart.candles.high[n - 2], chart.candles.low[n])
    live = Timeline(whole.book)
    frame, _ = whole.market.frame_after(0, (BTC,), [BTC])
    live.add(whole.events)
    indicators = ChartIndicators(live, BTC, is_live=True)
    for lo in range(0, len(frame), 50):
        live.add_market(frame.cut(lo, lo + 50), seqs := whole.market[BTC].seqs[lo : lo + 50])
        live.last_seq = seqs.item(-1)
        grown = drawn(live, indicators=indicators)
    assert (grown.boxes, repr(grown.lines)) == (chart.boxes, repr(chart.lines))


def test_weights_are_those_held_also_across_a_split_and_in_the_report(folder: Path) -> None:
    book = write_book(folder, [BTC], strategy={"rule": "third.py"}, risk={"order_pct": None})
    source = library()["risk_parity"].source
    (folder / "third.py").write_text(source.replace("risk_parity(covariance(returns))", "{'BTC': 0.3}"))
    assert quorum("replay", book, "--out", folder / "weights").code == 0
    timeline = read_timeline(folder / "weights")
    times, equity = RunDir(folder / "weights").curve("equity")
    _, exposure = RunDir(folder / "weights").curve("gross_exposure")
    marked = {candle_of(at, 86_400): share for at, share in zip(times.tolist(), exposure / equity, strict=True)}
    weights = chart_of(timeline, BTC, *timeline.priced, 500).weights
    assert weights
    held = dict(weights.held)[BTC]
    assert 0.2 < min(held[SPLIT:]) < 0.29, "it drifts from what was wanted"
    assert held == pytest.approx([marked.get(each, 0) for each in weights.time_s], abs=1e-4)
    data = (folder / "weights/report.html").read_text().partition('id="data">')[2].partition("</script>")[0]
    report = json.loads(data)
    served = chart_of(timeline, BTC, *timeline.priced, 500)
    first = weights.time_s.index(report["sheet"]["weights"]["time_s"][0])  # a report begins at the first signal
    assert not any(held[: first + 1])
    assert report["sheet"]["weights"]["held"] == [[BTC, held[first:]]]
    assert report["sheet"] == json.loads(msgspec.json.encode(read_tear_sheet(folder / "weights")))
    for name, column in msgspec.structs.asdict(served.candles).items():
        assert report["charts"][0]["candles"][name] == pytest.approx(column, rel=1e-7), name


def test_every_rule_of_the_library_is_drawn(folder: Path) -> None:
    timeline = replayed(folder, "buy_and_hold")
    panes = {}
    for name in library().keys() - {"opening_range"}:  # which needs minutes
        timeline.book = replace(timeline.book, strategy=replace(timeline.book.strategy, rule=library()[name]))
        chart = drawn(timeline)
        panes[name] = [each.pane for each in chart.lines]
        assert not [each for each in chart.notes if "failed" in each], name
    assert panes["bollinger_rsi"] == ["", "", "", "RSI 14"]
    assert panes["macd_cross"] == ["MACD 12 26 9"] * 3
    assert panes["momentum_rotation"] == ["ROC 126"]


def test_the_server_runs_a_rule_only_once_it_is_trusted(folder: Path) -> None:
    summary_of(write_book(folder, [BTC], "LONG", "never_trusted=roc(3)"))
    with serving(folder / "run") as server:
        client = server.client()
        url = f"/api/v1/books/{server.sources.all()[0].id}/chart?indicators=true"
        chart = client.get(url).json()
        assert chart["lines"] == []
        assert "quorum strategy trust" in chart["notes"][0]
        assert quorum("strategy", "trust", folder / "rule.py").code == 0
        assert [each["pane"] for each in client.get(url).json()["lines"]] == ["ROC 3"]


def test_margins_reach_across_a_weekend_which_is_marked_as_closed(tmp_path: Path) -> None:
    times = [f"2024-03-{day}T{hour}:00:00Z" for day in (15, 18) for hour in range(14, 20)]
    import_bars(tmp_path, BTC, times, CLOSES[:12])
    instruments = [{"id": BTC, "calendar": "XNYS"}]
    timeline = replayed(tmp_path, "buy_and_hold", features={"bar_s": 3_600}, instruments=instruments)
    end = timeline.priced[1]
    chart = chart_of(timeline, BTC, end - 7_200 * NS_PER_S, end, 100, margins=True)
    assert chart.candles.close == CLOSES[:12]
    assert [(x.kind, str(np.datetime64(x.start_s, "s"))) for x in chart.boxes] == [("closed", "2024-03-15T20:00:00")]
    with serving(tmp_path / "run") as server:
        (coverage,) = server.client().get(f"/api/v1/inbox?book={server.sources.all()[0].id}").json()["coverage"]
    assert (coverage["gaps"], coverage["covered_pct"]) == (0, 100)


def test_the_round_trips_of_a_growing_log_equal_those_of_the_replay(run: Path) -> None:
    timeline = read_timeline(run)
    trades = Trades(timeline)
    last = timeline.last_seq
    for timeline.last_seq in (1, last // 2, last):
        text = asyncio.run(trades.csv(timeline))
    assert text == (run / "round_trips.csv").read_text()


def test_extremes_cover_each_row_once_and_repeat_the_last_in_a_gap() -> None:
    values = np.array([9.0, 1, 5, 7, 2, 3, 8])
    assert extremes(np.maximum, values, 0, np.array([0, 3, 3, 3, 5, 5])).tolist() == [9, 7, 7, 7, 3, 3]


def test_a_book_that_has_seen_no_price_has_an_empty_chart(run: Path) -> None:
    chart = drawn(Timeline(RunDir(run).book()))
    assert (chart.candles.close, chart.lines, chart.markers) == ([], [], [])
