"""A strategy is an ordinary program, and the desk is deterministic whatever that does."""

from hashlib import sha256
from itertools import accumulate
from random import Random
from traceback import format_exception
from typing import Any

import pytest

from quorum import FLAT, LONG, Bar, Want, rule
from quorum.schemas.book.code import Code
from quorum.schemas.codec import encode_lines
from quorum.strategies.host.errors import StrategyAnswerError
from quorum.strategies.host.history import history
from quorum.strategies.host.loading import load_file, rule_in
from tests.support.agents.backtests import at, daily_book, days, replayed, scripted, weighted
from tests.support.tiers import sized

FILE = """\
from dataclasses import dataclass

import numpy as np

from quorum import rule
from quorum.strategies.host.history import history

@dataclass
class Counter:
    calls: int = 0

counter = Counter()

@rule
def wanted(bar, last, past=history(3)):
    counter.calls += 1
    print(counter.calls, 1 / (bar.close - 99))
    return np.sign(bar.close - np.median(past.close))
"""
CODE = Code(file="median.py", source=FILE, sha256=sha256(FILE.encode()).hexdigest())


def test_a_file_imports_prints_and_starts_afresh_in_each_run(capsys: pytest.CaptureFixture[str]) -> None:
    for _ in range(2):
        assert replayed(daily_book(), rule_in(CODE, load_file(CODE)), days(98, 100, 101)).fills() == [
            (2, "A", 100, 101)
        ]
        assert capsys.readouterr().out == "1 -1.0\n2 1.0\n3 0.5\n"


def test_an_error_keeps_its_own_traceback_and_names_the_bar() -> None:
    with pytest.raises(ZeroDivisionError) as caught:
        replayed(daily_book(), rule_in(CODE, load_file(CODE)), days(100, 99))
    shown = "".join(format_exception(caught.value))
    assert all(each in shown for each in ('"median.py", line 17', "1 / (bar.close - 99)", "A/USD@x", "2024-01-02"))


def test_history_ends_with_the_moment_for_all_instruments_and_never_changes() -> None:
    seen = []

    @rule
    def watch(bar: Bar, last: float, past: Any = history(2)) -> None:  # noqa: B008
        if bar.instrument == 0:
            seen.append((past.close, past.all["B"].close))

    replayed(daily_book("AB"), watch, [*days(*range(1, 200)), *days(*range(501, 700), of=1)])
    assert [[*a, *b] for a, b in seen] == [[1, 501], *([n, n + 1, n + 500, n + 501] for n in range(1, 199))]


@pytest.mark.parametrize("answer", ["long", 2, float("nan"), Want(1, limit=-5), [Want(1), Want(0.5)]])
def test_an_answer_that_is_no_target_ends_the_replay(answer: object) -> None:
    with pytest.raises(StrategyAnswerError):
        replayed(daily_book(), scripted(answer), days(100))


@pytest.mark.parametrize("answer", [{"B": 0.5}, {"A": 1.5}, {"A": float("nan")}, {"A": Want(0.5, limit=90)}, 0.5])
def test_an_answer_that_is_no_portfolio_ends_the_replay(answer: object) -> None:
    with pytest.raises(StrategyAnswerError):
        replayed(daily_book(), weighted(answer), days(100))


@pytest.mark.parametrize("seed", range(sized(6, nightly=200)))
def test_random_targets_never_double_a_position_and_the_journal_alone_gives_the_same_bytes(seed: int) -> None:
    random = Random(seed)
    latency_ms = 60_000 * (seed % 2)

    @rule(reenter=True)
    def dice(bar: Bar, last: float) -> object:
        if bar.time * 1e9 > at(280):
            return Want(LONG, stop=1, take_profit=1_000)
        side = random.choice([-1, 1])
        ladder = [Want(side / 2, stop_pct=3), Want(side, limit=bar.close - side)]
        return random.choice(
            [None, FLAT, side, side / 2, ladder, Want(side, trigger=bar.close + side, take_profit_pct=2)]
        )

    market = days(*((100, 104, 96, random.randint(97, 103)) for _ in range(300)), volume=(300, 900, 1e9)[seed % 3])
    done = replayed(daily_book(risk={"order_quantity": 100}, venue={"latency_ms": latency_ms}), dice, market)
    positions = [*accumulate(quantity for _, _, quantity, _ in done.fills())]
    assert (max(map(abs, positions)), positions[-1]) == (100, 100)
    assert encode_lines(done.audited(restart_every=7)) == encode_lines(done.events)
