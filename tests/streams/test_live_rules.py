"""A live book runs only trusted rules, says how long they warm up, and starts them from history."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.common.changes import differences
from quorum.agents.desk import Desk
from quorum.archive.reader.archive import open_archive
from quorum.connectors.files.trust import trust
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.decisions import BreakerTripped, PositionWanted, TradeApproved
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed, RecordRefused
from quorum.storage.warm_up_bars import histories
from quorum.strategies.runtime import live
from quorum.streams.desk.bookhost import BookHost
from quorum.streams.journal.intake import Intake, alert_about
from quorum.streams.ops.change_preview import rule_effects
from quorum.streams.raw_records import Record
from tests.agents.builders import BTC, ETH, at, bar, clock, make_book, make_input, resume
from tests.agents.scene import all_of, only
from tests.replay import archives

RULE = """
from quorum import rule
from quorum.indicators import across, ema, rsi, sma, window

@rule
def {name}(bar, last, x={series}):
    return {answer}
"""


def book_with(series: str = "sma(3)", answer: str = "1.0", name: str = "wanted", **sections: Any) -> Book:
    code = Code.of("mine.py", RULE.format(name=name, series=series, answer=answer))
    return make_book(models=0, strategy={"rule": code}, **sections)


def request(book: Book) -> BookChangeRequested:
    return replace(make_input(BookChangeRequested, 0, "book", operator="ann", settings=settings_of(book)), id="change")


def feed(host: BookHost, *events: Event) -> list[Event]:
    return host.feed([replace(event, book="book", seq=seq) for seq, event in enumerate(events, host.seq + 1)])


@pytest.mark.parametrize(
    ("series", "is_trusted", "reason"),
    [("1 / 0", False, "is not trusted on"), ("1 / 0", True, "ZeroDivision"), ("sma(3).of('SOL')", True, "must name")],
)
def test_the_sequencer_refuses_code_that_would_stop_the_book(series: str, is_trusted: bool, reason: str) -> None:
    book = book_with(series)
    if is_trusted:
        trust(*book.code)
    letter = Intake([]).accept(Record("control", 0, 0, 0, encode(request(book))), at(0))
    assert isinstance(letter, RecordRefused)
    alert = alert_about(letter, "book")
    assert alert is not None
    assert reason in alert.text


def test_a_desk_runs_no_code_from_a_journal_or_a_snapshot() -> None:
    book = book_with()
    assert "quorum strategy trust" in only(ProcessingFailed, feed(BookHost("book"), request(book))).error
    first, second = BookHost("book", named=book.code), BookHost("book")
    feed(first, request(book))
    assert second.restore(first.saved()), "no older snapshot is tried"
    assert (second.untrusted, second.running.desk) == (book.code[0], None)


@pytest.mark.parametrize(
    "series",
    ["sma(70)", "ema(4, of=rsi(5))", "window(6)", "sma(3, of=ema(4).every('5m'))", "across(rsi(2).every('15m'))"],
)
def test_the_countdown_ends_on_the_bar_of_the_first_answer(series: str) -> None:
    host = BookHost("book", book_with(series, instruments=(BTC, ETH)))
    feed(host, clock(2))
    needed, warm_at = host.bars_needed, host.processed().warm_at
    for n in range(needed):
        assert (host.bars_needed, host.processed().warm_at) == (needed - n, warm_at)
        wanted = all_of(PositionWanted, feed(host, bar(3 + n, 100.0 + n), bar(3 + n, 50.0, key=ETH)))
        assert bool(wanted) == (n == needed - 1)
    assert (host.bars_needed, host.now) == (0, warm_at)


@pytest.mark.slow
def test_an_indicator_that_never_gets_a_value_is_never_reported_as_warm() -> None:
    assert BookHost("book", book_with("sma(2) / 0")).bars_needed > 1_000


@pytest.mark.parametrize("bar_s", [60, 300])
def test_history_warms_a_rule_like_the_market_does_but_causes_no_trade(tmp_path: Path, bar_s: int) -> None:
    keys = archives.BTC, archives.ETH
    settings: dict[str, Any] = {"instruments": keys, "features": {"bar_s": bar_s}}
    book = book_with("sma(3).every('15m').of('ETH') - sma(7)", **settings)
    archives.archive(tmp_path, bars=[archives.bar(key, n, 100 + n % 17) for n in range(240) for key in keys])
    now = archives.DAY + 200 * NS_PER_MIN + 1
    given = [decode(encode(event)) for event in histories(tmp_path, book, now, "ann")]
    host, watching = BookHost("book", book), Desk(book, live(book.code))
    assert feed(host, *given) == []
    assert host.bars_needed == 0
    [frame] = open_archive(tmp_path, book).frames()
    list(watching.apply_frame(frame, 1))
    repeated = [frame.event(row, "book", 0) for row in range(390, len(frame))]
    wanted = all_of(PositionWanted, feed(host, *repeated))
    assert [event.observed_at > now for event in wanted] == [True, True]
    feed(host, replace(given[-1], id="again"))
    assert host.running.desk is not None
    assert host.running.desk.strategy.runner is not None
    assert watching.strategy.runner is not None
    assert host.running.desk.strategy.runner.rewind()[0].tolist() == watching.strategy.runner.rewind()[0].tolist()

    other = BookHost("book", book_with("sma(3).every('15m').of('BTC') - sma(7)", **settings))
    assert "for other settings" in only(AlertRaised, feed(other, *given)).text
    assert other.bars_needed


@pytest.mark.parametrize(
    ("change", "announced", "positions"),
    [
        ({}, ["continues from"], []),
        ({"name": "other"}, ["first answer closes"], [0.0]),
        ({"series": "sma(9)"}, ["continues from", "about 9 more bars"], []),
    ],
)
def test_a_changed_file_does_what_was_announced(
    change: dict[str, str], announced: list[str], positions: list[float]
) -> None:
    before, after = book_with(), book_with(answer="last", **change)
    assert list(differences(before, after)) == [("strategy.rule", *before.code, *after.code)]
    host = BookHost("book", before, after.code)
    feed(host, *(bar(n, 100.0) for n in (1, 2, 3)))
    assert host.running.desk is not None
    for words, line in zip(announced, rule_effects(host.running.desk, after, host.now), strict=True):
        assert words in line
    assert [event.position for event in all_of(PositionWanted, feed(host, request(after), bar(4, 100.0)))] == positions


def test_a_book_whose_rule_failed_trades_again_once_it_is_corrected_and_resumed() -> None:
    faulty, corrected = book_with(answer="1 / (bar.close - 100)"), book_with()
    host = BookHost("book", faulty, corrected.code)
    assert only(BreakerTripped, feed(host, *(bar(n, 100.0) for n in range(1, 6)))).rule == "rule"
    assert not all_of(TradeApproved, feed(host, request(corrected), bar(6, 100.0)))
    answers = feed(host, resume(6), bar(7, 100.0), bar(8, 100.0))
    assert (len(all_of(TradeApproved, answers)), all_of(BreakerTripped, answers)) == (1, [])
