"""A rule writes the same log whole, step by step, resumed and compiled, and `check` notices when it does not."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.common.frame import Floats
from quorum.agents.series import bars as b
from quorum.agents.series.evaluate import NOTHING_SHARED, Interpreter, Results, Runtime
from quorum.agents.series.loading import graph_of
from quorum.replay import rule_check
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.errors import DivergedError, StoppedError
from quorum.strategies.compile import Compiled
from quorum.strategies.load import load
from tests.replay.market import Market, book_of, engine_of
from tests.replay.memorylog import MemoryLog
from tests.strategies.rules import EVERYTHING, rule_file

PLAIN, COMPILED = Runtime(load), Runtime(load, Compiled)
MODES = ("advisory", "consensus", "override")


def book_with(code: Code, mode: str = "advisory") -> Book:
    book = book_of(mode, risk=RiskSettings(), breakers=BreakerSettings(flash_move_pct=1.5, cooldown_min=5))
    return replace(book, strategy=replace(book.strategy, rule=code))


def replayed(book: Book, runtime: Runtime, batch_rows: int = 65_536) -> tuple[dict[str, list[bytes]], bytes]:
    log, market = MemoryLog(), Market(5)
    engine = engine_of(book, log, runtime=runtime)
    list(engine.run(market.frames(batch_rows), market.inputs))
    return log.lines, engine.desk.snapshot()


@cache
def interpreted(mode: str) -> tuple[dict[str, list[bytes]], bytes]:
    return replayed(book_with(EVERYTHING, mode), PLAIN)


def compiling(code: Code) -> str:
    return Compiled(graph_of(book_with(code), code, load(code))).compile()


@pytest.mark.slow
def test_the_rule_under_test_meets_every_ending_and_order_type() -> None:
    lines, _ = interpreted("advisory")
    text = b"".join(lines["signals"] + lines["orders"])
    for words in (b"time is up", b"has closed the position", b'"limit"', b"wants short: a strong move", b"mood -0."):
        assert words in text


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("batch_rows", [1, 131])
def test_batch_size_changes_neither_log_nor_state(mode: str, batch_rows: int) -> None:
    book = book_with(EVERYTHING, mode)
    assert replayed(book, PLAIN, batch_rows) == interpreted(mode)


@pytest.mark.slow
def test_a_replay_resumed_by_a_new_engine_after_every_frame_writes_the_same_log() -> None:
    book, log, market = book_with(EVERYTHING), MemoryLog(), Market(5)
    engine = engine_of(book, log, runtime=PLAIN)
    while next(engine.run(market.frames(37, skip=engine.rows), market.inputs[engine.inputs_pulled :]), None):
        saved, engine = engine.checkpoint(), engine_of(book, log, runtime=PLAIN)
        engine.restore(saved)
    assert log.lines == interpreted("advisory")[0]


@pytest.mark.slow
def test_compiled_code_writes_the_same_log_without_the_interpreter(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = [interpreted(mode) for mode in MODES]
    assert compiling(EVERYTHING) == ""
    monkeypatch.delattr(Interpreter, "__call__")
    assert [replayed(book_with(EVERYTHING, mode), COMPILED) for mode in MODES] == expected


@pytest.mark.slow
def test_a_rule_that_reads_its_position_compiles_to_the_same_log(monkeypatch: pytest.MonkeyPatch) -> None:
    code = rule_file(
        """
        if held.profit_pct < -0.05 and held.adds < 1:
            return Want(LONG, limit=bar.low, bars=2, target_pct=0.2)
        if held.minutes > 6:
            return Want(FLAT, limit=held.peak, target=REMOVE)
        return last or Want(0.5, trigger=bar.high, trail_pct=0.5, target_pct=0.4, bars=3)
        """,
        "held=position",
    )
    expected = replayed(book_with(code), PLAIN, 97)
    assert all(words in b"".join(expected[0]["orders"]) for words in (b"limit_exit", b"rule_target"))
    assert compiling(code) == ""
    monkeypatch.delattr(Interpreter, "__call__")
    assert replayed(book_with(code), COMPILED) == expected


@pytest.mark.slow
def test_compiled_code_fails_on_the_same_bar_with_the_same_words() -> None:
    faults = ["1 / (bar.hour - 3)", "closes[5]", "math.sqrt(-1)", "int(math.nan)", "2", "Want(1, stop=0)"]
    faults += ("max(math.nan, 2)", "min(math.nan, 3.0, 2)", "min((math.nan, 2.0))", "max(math.nan, math.nan)")
    body = "".join(f"if bar.hour == 3 and fault == {n}: return {each}\n" for n, each in enumerate(faults))
    code = rule_file(body + "return min(0.0, math.nan)", "closes=window(2), fault=0")
    assert compiling(code) == ""
    for n in range(len(faults)):
        book, errors = book_with(code), set()
        for runtime in (PLAIN, COMPILED):
            with pytest.raises(StoppedError, match="03:01") as raised:
                replayed(replace(book, strategy=replace(book.strategy, settings={"fault": n})), runtime)
            errors.add(str(raised.value))
        assert len(errors) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("return Want(LONG, reason=f'{last}')", "uses an f-string"),
        ("return Want(LONG, reason='a' if last else 'b')", "a reason is computed"),
        ("return round(bar.close, 2) > 0", "uses `round`"),
        ("return len(closes * 2) > 2", "does more with a window"),
        ("return closes.mean() > 2", "does more with a window"),
        ("closes[0] = 1.0", "assigns to an item"),
        ("return bar.weekday * 6364136223846793005 > 0", "may overflow"),
        ("return int(bar.time) * 1000 * 1000 * 1000 * 1000 % 7 > 0", "may overflow"),
        ("if last:\n    x = 1.0\nreturn x", "may read `x` before it is set"),
        ("x = 'a' if last else 1.0\nreturn x", "one numeric type"),
    ],
)
def test_code_that_would_mean_something_else_is_not_compiled(body: str, reason: str) -> None:
    assert reason in compiling(rule_file(body, "closes=window(2)"))


def peeking(bars: Floats) -> None:
    bars[:-2, b.CLOSE] = bars[2:, b.CLOSE]


def lagging_alone(bars: Floats) -> None:
    bars[:, b.CLOSE] *= 1.01 if len(bars) == 1 else 1.0


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "words"), [(peeking, "later prices change"), (lagging_alone, "one event at a time")])
def test_check_notices_a_planted_fault(fault: Callable[[Floats], None], words: str, monkeypatch: Any) -> None:
    class Faulty(Interpreter):
        def __call__(self, bars: Floats, state: Floats, shared: Floats = NOTHING_SHARED) -> Results:
            bars = bars.copy()
            fault(bars)
            return super().__call__(bars, state, shared)

    monkeypatch.setattr(rule_check, "Interpreter", Faulty)
    code = rule_file("return LONG if bar.close > mean else FLAT", "mean=sma(5)")
    book = book_with(code)
    book = replace(book, strategy=replace(book.strategy, stop_atr=None, target_atr=None))
    with pytest.raises(DivergedError, match=words):
        list(rule_check.check_rule(book, code, next(Market(5).frames()), []))
