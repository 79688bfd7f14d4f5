"""Strategies over columns, on frames of NumPy. tests/crosscheck/test_columns.py has those of pandas and Polars."""

from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from quorum import CaveatWarning, QuorumError, backtest, columns, sweep
from quorum.books.files import load_book
from quorum.replay.backtest import Backtest, Data
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.codec import decode
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.market import SeriesPublished
from quorum.schemas.events.weights import WeightsWanted
from quorum.strategies.host.loading import code_of
from quorum.streams.ops.warm_up_bars import histories
from tests.support.agents.backtests import Replayed, at, daily_book, days, event, quote, replayed
from tests.support.agents.scene import all_of
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.simulation.hostile import frame_of
from tests.support.strategies.live import LiveBook
from tests.support.strategies.models import first_rows, write_model

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
WALKS = (100 + np.random.default_rng(1).normal(size=(2, 60)).cumsum(axis=1)).round(2).tolist()
WALKS[1][:5] = [None] * 5
WALKS[1][20] = None
MARKET = frame_of([*days(*WALKS[0]), *days(*WALKS[1], of=1)], ("A/USD@x", "B/USD@x"))
END = "2024-01-01T04:00"
SIGNAL = """
@columns(frame="numpy", warm_up=3)
def wanted(close):
    print("call")
    return close > close.cumsum() / np.arange(1, len(close) + 1)
"""
WEIGHTS = """
@columns(
    frame="numpy",
    history=10,
    weights=True,
)
def wanted(closes, is_last_of_week):
    print("call")
    return {x: np.where(is_last_of_week, closes[x] / 400, np.nan) for x in "AB"}
"""


def book_of(source: str) -> Book:
    code = Code.of("mine.py", f"import numpy as np\nfrom quorum import columns\n{source}")
    return daily_book("AB", strategy={"rule": code})


def backtested(function: Any, **options: Any) -> None:
    book = daily_book("AB", strategy={"rule": code_of(columns(function, frame="numpy", **options))})
    Backtest(book, Data([MARKET])).complete()


@pytest.mark.parametrize("source", [SIGNAL, WEIGHTS], ids=["signal", "weights"])
def test_one_call_gives_the_log_of_a_call_per_bar(source: str, capsys: pytest.CaptureFixture[str]) -> None:
    book = book_of(source)
    split = [event(CorporateActionTaken, 30.5, "A/USD@x", action="split", per_share=2.0)]
    by_bar = MemoryLog()
    list(engine_of(book, by_bar).run([MARKET], split))
    run = Backtest(book, Data([MARKET], split), sink=(at_once := MemoryLog()))
    run.foresee()
    capsys.readouterr()
    run.complete()
    assert not capsys.readouterr().out
    assert at_once.lines == by_bar.lines
    assert len(by_bar.lines["orders"]) > 5


def test_a_bar_that_was_not_foreseen_is_answered_anew() -> None:
    book = book_of('@columns(frame="numpy", series=["x"])\ndef wanted(bars): return bars.x')
    log = MemoryLog()
    engine = engine_of(book, log)
    engine.strategy.strategy.columns.foresee([MARKET], ())  # type: ignore[attr-defined]
    list(engine.run([MARKET], [event(SeriesPublished, 9.5, "A/USD@x", name="x", reading=0.5)]))
    wanted = all_of(PositionWanted, [*map(decode, log.lines["signals"])])
    assert [(x.observed_at, x.position) for x in wanted if x.position] == [(at(10), 0.5)]


@pytest.mark.slow
@pytest.mark.parametrize("source", [SIGNAL, WEIGHTS], ids=["signal", "weights"])
def test_a_live_book_that_restarts_at_every_bar_wants_the_same(source: str) -> None:
    def wanted(events: Any) -> list[object]:
        turns = [(x.observed_at, x.key, x.position) for x in all_of(PositionWanted, events) if "wants" in x.reason]
        return [*turns, *((x.observed_at, x.weights) for x in all_of(WeightsWanted, events))]

    book = book_of(source)
    Backtest(book, Data([MARKET]), sink=(log := MemoryLog())).complete()
    live = LiveBook(book, at(0))
    for time in np.unique(MARKET.observed_at):
        live.journal(*(MARKET.event(int(row), "", 0) for row in np.flatnonzero(MARKET.observed_at == time)))
        live.wait(0)
        live.answer()
    assert wanted(live.emitted) == wanted([decode(x) for lines in log.lines.values() for x in lines]) != []


@pytest.mark.parametrize(
    ("answer", "held"),
    [
        ({"position": [np.nan, 1, np.nan, -1, 0]}, [0, 1, 1, -1, 0]),
        ({"entries": [1, 1, 1, 0, 0], "exits": [1, 0, 1, 1, 0]}, [0, 1, 1, 0, 0]),
        ({"entries": [1, 0, 1, 1, 0], "short_entries": [0, 1, 1, 0, 0]}, [1, -1, -1, 1, 1]),
        (
            {"enter_long": [1, 0, 0, 0, 0], "enter_short": [0, 1, 1, 0, 0], "exit_long": [0, 0, 1, 0, 0]},
            [1, 1, -1, -1, -1],
        ),
        ({"entries": [1, 1, 1, 1, 1], "sl_stop": [0.05] * 5}, [1, 0, 1, 1, 1]),
        ({"position": [1, 1, 1, 0, 1], "stop": [95] * 5}, [1, 0, 0, 0, 1]),
    ],
)
def test_what_an_answer_holds_at_the_next_close(answer: dict[str, list[float]], held: list[int]) -> None:
    strategy = columns(lambda close: {name: [*x, np.nan][: len(close)] for name, x in answer.items()}, frame="numpy")
    market = days(100, 100, (100, 100, 90, 100), 100, 100, 100)
    book = daily_book(instrument={"shortable": True})
    assert [np.sign(replayed(book, strategy, market[:n]).held().get("A", 0)) for n in range(2, 7)] == held


@pytest.mark.parametrize(
    ("function", "options", "words"),
    [
        (
            lambda close: np.diff(close, append=0) > 1,
            {},
            "A/USD@x: it looks ahead: its position for 2024-01-22 is 1 with all bars, but 0 when they end there",
        ),
        (lambda close: np.random.default_rng().random(len(close)), {}, "not repeatable"),
        (lambda close: close < close[30], {}, "fails on the 25 bars until 2024-01-25 .*warm_up"),
        (lambda close: close > close[0], {"history": 5}, "needs more than its history of 5 bars"),
        (lambda close: close[-1] > 100, {}, "one value as its position"),
        (lambda bars: bars, {}, "return one called position"),
        (lambda closes: {"C": closes.A}, {"weights": True}, "'C' names no instrument"),
        (lambda closes: {x: closes[x] > 0 for x in "AB"}, {"weights": True}, "divide by their number"),
        (lambda bars: bars.x, {"series": ["x"]}, "has no series 'x'"),
    ],
)
def test_a_faulty_function_has_no_result(function: Any, options: dict[str, Any], words: str) -> None:
    with pytest.raises(QuorumError, match=words):
        backtested(function, **options)


def following(market: Any, **answer: list[float]) -> Replayed:
    padded = {name: x + [np.nan] * len(market) for name, x in answer.items()}
    strategy = columns(lambda close: {name: x[: len(close)] for name, x in padded.items()}, frame="numpy")
    return replayed(daily_book(instrument={"shortable": True}), strategy, market)


@pytest.mark.parametrize(("name", "level", "opens"), [("stop", 95, 90), ("take_profit", 105, 110)])
def test_an_entry_that_opens_beyond_its_level_waits_for_a_new_signal(name: str, level: float, opens: int) -> None:
    market = days(100, (opens, 110, 90, 100), 100, 100, 100)
    assert following(market, entries=[1, 0, 0, 1], **{name: [level] * 4}).fills() == [(4, "A", 100, 100)]


@pytest.mark.parametrize(("name", "side"), [("entries", 1), ("short_entries", -1), ("position", 1), ("position", -1)])
def test_a_trailing_price_never_moves_back_and_starts_afresh(name: str, side: int) -> None:
    prices = [100 + side * gain for gain in (0, 0, 10, 10, 10, 0, 0, -5, -20)]
    market = days(*((a, max(a, b), min(a, b), b) for a, b in pairwise(prices)))
    trail = [100 + side * gain for gain in (-10, 5, np.nan, 2, 2, -10, -12)]
    run = following(market, trail_price=trail, **{name: [side, np.nan, np.nan, np.nan, 0, side]})
    assert [side * (price - 100) for *_, price in run.fills()] == [0, 5, 0, -10]
    assert not run.loop.doubted_columns()


@pytest.mark.parametrize(("stop", "doubted"), [([90, 91, 92], ["stop"]), ([90, 90, 90], []), ([90, np.nan, 92], [])])
def test_a_level_that_changes_in_vain_is_noted(stop: list[float], doubted: list[str]) -> None:
    assert following(days(100, 100, 100), entries=[1, 0, 1], stop=stop).loop.doubted_columns() == doubted


@pytest.mark.parametrize(("a", "b", "doubted"), [(1, -1, ["weights"]), (1, 1, ["flags"]), (1, 0, []), (0.5, -0.5, [])])
def test_weights_that_look_like_signals_are_noted(a: float, b: float, doubted: list[str]) -> None:
    source = f"def wanted(closes): return np.tile([{a}, {b}], (len(closes.time), 1))"
    run = Backtest(book_of(f'@columns(frame="numpy", weights=True)\n{source}'), Data([MARKET]))
    run.foresee()
    assert run.doubted_columns() == doubted


def test_one_warning_has_the_caveats(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    bars = pa.table({"date": np.busday_offset("2024-01-04", np.arange(60), "forward"), "close": [100.0] + [104.0] * 59})
    rule = columns(lambda close: {"short_entries": close == 100, "stop": close + 10}, frame="numpy")
    with pytest.warns(CaveatWarning) as caught:
        run = backtest(bars=bars, rule=rule)
    stop, closes, levels, *_ = run.caveats
    assert (len(caught), stop.code, stop.values, levels.code) == (
        1,
        "as_written",
        {"columns": "`stop`"},
        "only_closes",
    )
    assert 'execution={"at": "same_close"}' in closes
    assert str(caught[0].message).splitlines()[:3] == list(run.caveats[:3])
    assert "caveats about the columns" in " ".join(quorum("audit", run.folder).out.split())


def test_rows_within_the_warm_up_do_not_count() -> None:
    backtested(lambda close: close < close[30], warm_up=31)


def test_a_sweep_fails_only_the_settings_that_look_ahead(tmp_path: Path) -> None:
    rule = columns(lambda close, lag: np.roll(close, lag) > close, frame="numpy", warm_up=2)
    swept = sweep(write_model(tmp_path), {"strategy.with.lag": [1, -1]}, rule=rule, end=END, out=tmp_path / "out")
    (table,) = (tmp_path / "out").glob("*.csv")
    assert sorted("looks ahead" in line for line in table.read_text().splitlines()[1:]) == [False, True], swept


@pytest.mark.slow
def test_a_late_start_sees_all_earlier_bars_in_a_replay_in_an_audit_and_live(tmp_path: Path) -> None:
    path = write_model(tmp_path, "np.arange(len(strength)) >= 200", "close")
    out = tmp_path / "run"
    (fill,) = backtest(path, start="2024-01-01T03:00", end=END, out=out).fills.to_pylist()
    assert str(fill["timestamp"]).startswith("2024-01-01 03:21")
    assert "running that code again" in " ".join(quorum("audit", out, "--code", tmp_path / "dip.py").out.split())
    book = load_book(path)
    frame = first_rows(book, 201)
    now = frame.observed_at.item(198) + 1
    live = LiveBook(book, now)
    events = live.send(*histories(EXAMPLES / "archive", book, now, "ann"), *(frame.event(n, "", 0) for n in (199, 200)))
    assert [each.position for each in all_of(PositionWanted, events)] == [0, 1]


def test_bars_from_ticks_are_foreseen_too(capsys: pytest.CaptureFixture[str]) -> None:
    book = book_of(SIGNAL)
    ticks = frame_of([quote(n / 3, x) for n, x in enumerate(WALKS[0])], MARKET.instruments)
    by_bar = MemoryLog()
    list(engine_of(book, by_bar).run([ticks]))
    run = Backtest(book, Data([ticks]), sink=(at_once := MemoryLog()))
    run.foresee()
    capsys.readouterr()
    run.complete()
    assert (capsys.readouterr().out, at_once.lines["orders"]) == ("", by_bar.lines["orders"])


def test_counting_a_future_member_is_look_ahead() -> None:
    def equal(closes: Any) -> Any:
        return {"A": np.full(len(closes.time), 1 / len(closes))}

    instruments = [{"id": "A/USD@x"}, {"id": "B/USD@x", "member": ["2024-02-01/"]}]
    book = daily_book(instruments=instruments, strategy={"rule": code_of(columns(equal, frame="numpy", weights=True))})
    with pytest.raises(QuorumError, match=r"weight of A for 2024-01-01 is 0\.3333333 with all bars, but 0\.5 "):
        Backtest(book, Data([MARKET])).complete()


def test_a_live_book_keeps_a_bounded_history_and_a_replay_warns_if_that_matters(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("quorum.strategies.columns.rows.MAX_WARM_UP_BARS", 3)
    source = '@columns(frame="numpy")\ndef wanted(close):\n    return np.arange(len(close)) >= {}'
    for row, doubted in ((2, []), (3, ["history"])):
        (run := Backtest(book := book_of(source.format(row)), Data([MARKET]))).complete()
        assert run.doubted_columns() == doubted
        live = LiveBook(book, at(0))
        for number in range(12):
            live.send(MARKET.event(number, "", 0))
        assert any(each.position for each in all_of(PositionWanted, live.emitted)) == (not doubted)
