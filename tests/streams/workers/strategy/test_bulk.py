"""A strategy gives the same answers however its journal is cut into batches, and says truly when it is idle."""

from collections.abc import Iterator
from random import Random
from unittest.mock import patch

import pytest

from quorum.agents.running import RunningBook
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.codec import encode
from quorum.strategies.host import moments
from quorum.strategies.host.follower import StrategyRunner
from tests.support.agents.builders import BTC, ETH, at, backlog, bar, quote, trade
from tests.support.strategies.rules import rule_book, rule_file
from tests.support.streams.live_book import LiveBook

ALONE = rule_file("return float(bar.close > 100)")
COMPARES = rule_file("return float(bar.close >= max(closes))", "closes=across(close)")
"""It waits for the other instrument's bar, so that a tick which closes none can end the wait."""
CHECKS = Code.of("risk.py", "from quorum import risk_check\n@risk_check\ndef check(entry, account):\n    return None\n")
BOOKS = [
    rule_book(ALONE, (BTC, ETH)),
    rule_book(COMPARES, (BTC, ETH)),
    rule_book(COMPARES, (BTC, ETH), risk={"code": CHECKS}),
]


def market(rng: Random) -> Iterator[Event]:
    """Yield four minutes of ticks, some of them late. ETH falls silent around some closes, or has a feed of bars."""
    has_bar_feed = rng.random() < 0.4
    silent_minutes = {minute for minute in range(1, 5) if rng.random() < 0.6}
    for number in range(1, 2_500):
        minutes = number / 600
        price = 100 + rng.uniform(-0.3, 0.3)
        is_eth_silent = int(minutes) in silent_minutes and minutes % 1 < 0.5
        key = BTC if is_eth_silent else rng.choice([BTC, ETH])
        if has_bar_feed and number % 600 == 0:
            yield bar(minutes, price, key=ETH)
        elif rng.random() < 0.2:
            yield quote(minutes, price - 0.01, price + 0.01, number, key)
        else:
            delay_ms = rng.choice([300, -200]) if rng.random() < 0.01 else 0
            yield trade(minutes, price, number, key, occurred_at=at(minutes) - delay_ms * NS_PER_MS)


def journal_of(book: Book, rng: Random) -> list[Event]:
    """Return a journal with long runs of ticks, between which are clock events and the strategy's answers."""
    live = LiveBook(book)
    if rng.random() < 0.3:
        live.record(backlog(0, until=rng.uniform(1, 3)))
    events = list(market(rng))
    while events:
        count = rng.choice([3, 100, 700])
        live.record(*events[:count])
        live.answer()
        del events[:count]
    return live.journal


def runner_for(book: Book) -> StrategyRunner:
    return StrategyRunner(book.name, load=LiveBook(book)._load)


@pytest.mark.parametrize("seed", range(9))
def test_batches_give_the_answers_and_states_of_single_records(seed: int) -> None:
    rng = Random(seed)
    book = BOOKS[seed % len(BOOKS)]
    journal = journal_of(book, rng)
    single = runner_for(book)
    bulk = runner_for(book)

    step_count = 0
    while bulk.seq < len(journal):
        batch = journal[bulk.seq : bulk.seq + rng.choice([1, 30, 200, 900])]
        for record in batch:
            single.feed([record])
        with patch.object(RunningBook, "process", autospec=True, side_effect=RunningBook.process) as process:
            bulk.feed(batch)
        step_count += process.call_count

        assert bulk.seq == single.seq == batch[-1].seq
        assert bulk.answers(0) == single.answers(0)
        assert bulk.snapshot() == single.snapshot()
    assert step_count < len(journal) * 0.7


@pytest.mark.parametrize("seed", range(6))
def test_no_record_of_an_idle_period_brings_an_answer(seed: int) -> None:
    book = BOOKS[seed % len(BOOKS)]
    journal = journal_of(book, Random(seed))
    runner = runner_for(book)

    idle_period = runner.idle_period
    idle_count = 0
    for record in journal:
        runner.feed([record])
        answers = runner.answers(0)
        if idle_period.covers(encode(record)):
            idle_count += 1
            assert not answers
        else:
            idle_period = runner.idle_period
    assert idle_count > len(journal) * 0.7


def test_a_bar_makes_a_rule_that_reads_only_its_own_instrument_look_at_no_other() -> None:
    live = LiveBook(BOOKS[0])
    live.send(trade(0.5, 100.0, 1), trade(0.5, 100.0, 2, ETH))
    with patch.object(moments, "_close", side_effect=moments._close) as close:
        live.send(trade(1, 100.0, 3))
    assert live.journal[-2].targets  # type: ignore[attr-defined]
    close.assert_not_called()
