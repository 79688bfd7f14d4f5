"""A live book runs only trusted rules, says how long they warm up, and starts them from history."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.policy.setting_changes import differences
from quorum.archive.reader.archive import open_archive
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.decisions import BreakerTripped, PositionWanted, TradeApproved
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.targets import StrategyFailed
from quorum.strategies.host.follower import StrategyRunner
from quorum.streams.ops.change_preview import rule_effects
from quorum.streams.ops.warm_up_bars import histories
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import Intake, alert_about
from quorum.user_code.trust import trust
from tests.support.agents.builders import BTC, ETH, at, bar, make_input, resume
from tests.support.agents.scene import all_of, only
from tests.support.replay import archives
from tests.support.streams.live_book import LiveBook
from tests.support.streams.rule_books import book_with


def request(book: Book) -> BookChangeRequested:
    return replace(make_input(BookChangeRequested, 0, "book", operator="ann", settings=settings_of(book)), id="change")


def test_the_sequencer_refuses_code_that_is_not_trusted() -> None:
    book = book_with("1 / 0")
    letter = Intake([]).accept(RawRecord("control", 0, 0, 0, encode(request(book))), at(0))
    assert isinstance(letter, RecordRefused)
    alert = alert_about(letter, "book")
    assert alert is not None
    assert "is not trusted on" in alert.text


@pytest.mark.parametrize(("series", "reason"), [("1 / 0", "ZeroDivision"), ("sma(3).of('SOL')", "must name")])
def test_a_trusted_file_that_does_not_load_blocks_its_book(series: str, reason: str) -> None:
    host = LiveBook(book_with(series))
    assert reason in only(StrategyFailed, host.journal).error
    assert "rule" in host.desk.breakers.restrictions


def test_no_untrusted_code_runs_from_a_journal_or_a_snapshot() -> None:
    first = LiveBook(book_with())
    second = StrategyRunner("book")
    third = StrategyRunner("book")
    second.feed(first.journal)
    assert third.restore(first.follower.snapshot()), "no older snapshot is tried"
    for follower in second, third:
        assert "quorum strategy trust" in only(StrategyFailed, follower.answers(at(1))).error
        assert (follower.is_loaded, follower.snapshot()) == (False, b"")


@pytest.mark.parametrize(
    "series",
    ["sma(70)", "ema(4, of=rsi(5))", "window(6)", "sma(3, of=ema(4).every('5m'))", "across(rsi(2).every('15m'))"],
)
def test_the_countdown_ends_on_the_bar_of_the_first_answer(series: str) -> None:
    host = LiveBook(book_with(series, instruments=(BTC, ETH)), minute=2)
    needed = host.bars_needed
    warm_at = host.progress_report().warm_at
    for n in range(needed):
        assert (host.bars_needed, host.progress_report().warm_at) == (needed - n, warm_at)
        wanted = all_of(PositionWanted, host.send(bar(3 + n, 100.0 + n), bar(3 + n, 50.0, key=ETH)))
        assert bool(wanted) == (n == needed - 1)
    assert (host.bars_needed, host.now) == (0, warm_at)


@pytest.mark.slow
def test_an_indicator_that_never_gets_a_value_is_never_reported_as_warm() -> None:
    assert LiveBook(book_with("sma(2) / 0")).bars_needed > 1_000


@pytest.mark.parametrize("bar_s", [60, 300])
def test_history_warms_a_rule_like_the_market_does_but_causes_no_trade(tmp_path: Path, bar_s: int) -> None:
    keys = archives.BTC, archives.ETH
    settings: dict[str, Any] = {"instruments": keys, "features": {"bar_s": bar_s}}
    book = book_with("sma(3).every('15m').of('ETH') - sma(7)", "0.5 + x / 100", **settings)
    archives.archive(tmp_path, bars=[archives.bar(key, n, 100 + n % 17) for n in range(240) for key in keys])
    now = archives.DAY + 200 * NS_PER_MIN + 1
    given = [decode(encode(event)) for event in histories(tmp_path, book, now, "ann")]
    host = LiveBook(book)
    watching = LiveBook(book)
    assert not all_of(PositionWanted, host.send(*given))
    assert host.bars_needed == 0
    [frame] = open_archive(tmp_path, book).frames()
    watching.send(*(frame.event(row, "book", 0) for row in range(len(frame))))
    repeated = [frame.event(row, "book", 0) for row in range(390, len(frame))]
    wanted = all_of(PositionWanted, host.send(*repeated))
    assert [event.observed_at > now for event in wanted] == [True, True]
    host.send(replace(given[-1], id="again"))
    assert host.desk.instrument_list[0].goal.target == watching.desk.instrument_list[0].goal.target

    other = LiveBook(book_with("sma(3).every('15m').of('BTC') - sma(7)", **settings))
    assert "for other settings" in only(AlertRaised, other.send(*given)).text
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
    before = book_with()
    after = book_with(answer="last", **change)
    trust(*before.code)
    assert list(differences(before, after)) == [("strategy.rule", *before.code, *after.code)]
    host = LiveBook(before, after.code)
    host.send(*(bar(n, 100.0) for n in (1, 2, 3)))
    assert host.running.desk is not None
    for words, line in zip(announced, rule_effects(host.running.desk, after), strict=True):
        assert words in line
    assert [event.position for event in all_of(PositionWanted, host.send(request(after), bar(4, 100.0)))] == positions


def test_a_book_whose_rule_failed_trades_again_once_it_is_corrected_and_resumed() -> None:
    faulty = book_with(answer="1 / (bar.close - 100)")
    corrected = book_with()
    host = LiveBook(faulty, corrected.code)
    assert only(BreakerTripped, host.send(*(bar(n, 100.0) for n in range(1, 6)))).rule == "rule"
    assert not all_of(TradeApproved, host.send(request(corrected), bar(6, 100.0)))
    answers = host.send(resume(6), bar(7, 100.0), bar(8, 100.0))
    assert (len(all_of(TradeApproved, answers)), all_of(BreakerTripped, answers)) == (1, [])
