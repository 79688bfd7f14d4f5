"""A rule writes the same log whole, step by step and resumed, and `check` notices when it does not."""

from functools import cache

import pytest
from msgspec.structs import replace

from quorum.replay import rule_check
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.errors import DivergedError
from tests.support.replay.market import Market, book_of, engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.rules import EVERYTHING, rule_file

MODES = ("advisory", "consensus", "override")


def book_with(code: Code, mode: str = "advisory") -> Book:
    book = book_of(
        mode,
        risk=RiskSettings(order_pct=10.0, max_position_pct=25.0, max_exposure_pct=100.0),
        breakers=BreakerSettings(flash_move_pct=1.5, cooldown_min=5),
    )
    return replace(book, strategy=replace(book.strategy, rule=code))


def replayed(book: Book, batch_rows: int = 65_536) -> tuple[dict[str, list[bytes]], bytes]:
    log = MemoryLog()
    market = Market(5)
    engine = engine_of(book, log)
    list(engine.run(market.frames(batch_rows), market.inputs))
    return log.lines, engine.desk.snapshot() + engine.strategy.snapshot()


@cache
def whole(mode: str) -> tuple[dict[str, list[bytes]], bytes]:
    return replayed(book_with(EVERYTHING, mode))


@pytest.mark.slow
def test_the_rule_under_test_meets_every_ending_and_order_type() -> None:
    lines, _ = whole("advisory")
    text = b"".join(lines["signals"] + lines["orders"])
    for words in (b"time is up", b"has closed the position", b'"limit"', b"wants short: a strong move", b"mood -0."):
        assert words in text


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("batch_rows", [1, 131])
def test_batch_size_changes_neither_log_nor_state(mode: str, batch_rows: int) -> None:
    book = book_with(EVERYTHING, mode)
    assert replayed(book, batch_rows) == whole(mode)


@pytest.mark.slow
def test_a_replay_resumed_by_a_new_engine_after_every_frame_writes_the_same_log() -> None:
    book = book_with(EVERYTHING)
    log = MemoryLog()
    market = Market(5)
    engine = engine_of(book, log)
    while next(engine.run(market.frames(37, skip=engine.rows), market.inputs[engine.inputs_pulled :]), None):
        saved = engine.checkpoint()
        engine = engine_of(book, log)
        engine.restore(saved)
    assert log.lines == whole("advisory")[0]


@pytest.mark.slow
def test_a_rule_that_reads_its_position_writes_the_same_log_in_any_batches() -> None:
    code = rule_file(
        """
        if held.profit_pct < -0.05 and held.adds < 1:
            return Want(LONG, limit=bar.low, bars=2, take_profit_pct=0.2)
        if held.minutes > 6:
            return Want(FLAT, limit=held.peak, take_profit=REMOVE)
        return last or Want(0.5, trigger=bar.high, trail_pct=0.5, take_profit_pct=0.4, bars=3)
        """,
        "held=position",
    )
    expected = replayed(book_with(code), 97)
    assert all(words in b"".join(expected[0]["orders"]) for words in (b"limit_exit", b"rule_take_profit"))
    assert replayed(book_with(code)) == expected


def checked(code: Code) -> dict[str, str]:
    return dict(rule_check.check_rule(book_with(code), code, next(Market(5, 60).frames()), []))


COUNTING = "seen.append(bar.close)\nreturn len(seen) % 5 > 2"
PEEKING = """
    callers = (each.f_locals.get("frame") for each, _ in traceback.walk_stack(None))
    return next(each for each in callers if each is not None).values[-1, 0] % 1
"""


@pytest.mark.parametrize(
    ("body", "above", "words"),
    [
        ("return random.SystemRandom().random()", "import random", "on a second run"),
        (COUNTING, "seen = []", "after a restart"),
        (PEEKING, "import traceback", "if later prices change"),
    ],
)
def test_check_notices_a_strategy_that_does_not_repeat_itself(body: str, above: str, words: str) -> None:
    with pytest.raises(DivergedError, match=words):
        checked(rule_file(body, above=above))


def test_check_passes_the_same_state_once_it_is_declared() -> None:
    assert {"second run", "restarts", "look-ahead"} <= checked(rule_file(COUNTING, "seen=[]")).keys()
