"""The overview of a book reflects its events, whatever the order of topics and despite duplicates."""

import random
from decimal import Decimal

import msgspec
import pytest

from quorum.schemas.base import Event
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    KillSwitchPulled,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
)
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    NewsDiscarded,
    NewsFlagged,
    NewsVetted,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed, RecordRefused
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.ops.overview import Overview
from quorum.streams.ops.status import status_json
from quorum.streams.transports.kafka.settings import partition_of
from tests.support.agents.builders import BTC, T0, at
from tests.support.streams.overview import command, event, overview, processed


def state(overview: Overview) -> str:
    """Return the state of `b` right after the last entry that its desk has processed."""
    view = overview.books["b"]
    overview.record_journal_ends({"b": view.seq or 0}, view.desk_time)
    return view.state(view.desk_time)


DAY = [
    event(PositionChanged, 3, instrument=BTC, quantity=Decimal(2), cash=Decimal(800)),
    event(EquityMarked, 4, equity=Decimal(1001), cash=Decimal(800)),
    event(PositionChanged, 7, instrument="ETH", quantity=Decimal(-1), cash=Decimal(900)),
    event(PositionChanged, 9, instrument=BTC, quantity=Decimal(0), cash=Decimal(1000)),
    event(EquityMarked, 9, equity=Decimal(1002), cash=Decimal(1000)),
    event(BreakerTripped, 2, rule="drawdown", until=0),
    event(BreakerReset, 3, rule="drawdown"),
    event(BreakerTripped, 5, key=BTC, rule="flash_move", until=T0),
    event(OrderRequested, 2, id="o1"),
    event(OrderRequested, 6, id="o2"),
    event(OrderRequested, 8, id="o3"),
    event(OrderAccepted, 0, order="o1"),
    event(OrderFilled, 0, id="f1", order="o1", leaves_quantity=Decimal(0)),
    event(OrderFilled, 0, id="f2", order="o2", leaves_quantity=Decimal(1)),
    event(OrderCanceled, 0, order="o3"),
    event(AlertRaised, 1, id="a1"),
    event(AlertRaised, 8, id="a2"),
    processed(8),
    processed(10),
    command(KillSwitchPulled, 2),
    command(BookPaused, 3),
    event(AlertRaised, 4, id="a3", cause="KillSwitchPulled-2"),
]


def test_summarizes_a_day_of_events() -> None:
    view = overview(DAY).books["b"]
    assert (view.seq, view.desk_time, state(overview(DAY))) == (10, at(10), "closing")
    [shown] = msgspec.to_builtins(status_json(overview(DAY), at(10))["books"])
    assert (shown["equity"], shown["cash"], shown["positions"]) == ("1002", "1000", {"ETH": "-1"})
    assert shown["breakers"] == {f"flash_move {BTC}": T0}
    assert [each["id"] for each in shown["orders"]] == ["o2"]
    assert view.last_alert is not None
    assert view.last_alert.id == "a2"


@pytest.mark.parametrize("seed", range(20))
def test_topic_order_and_duplicates_do_not_change_the_overview(seed: int) -> None:
    chance = random.Random(seed)
    by_topic: dict[str, list[Event]] = {}
    for each in DAY:
        by_topic.setdefault(TOPIC_OF[type(each)], []).append(each)
    for topic, events in by_topic.items():
        if topic not in ("control", "fills"):  # each has one writer that never repeats an event
            again = chance.randrange(len(events) + 1)
            events.extend(events[again:])
    shuffled: list[Event] = []
    while by_topic:
        topic = chance.choice(sorted(by_topic))
        shuffled.append(by_topic[topic].pop(0))
        if not by_topic[topic]:
            del by_topic[topic]
    assert status_json(overview(shuffled), at(10)) == status_json(overview(DAY), at(10))


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ([], "running"),
        ([BookPaused], "paused"),
        ([BookPaused, BookResumed], "running"),
        ([KillSwitchPulled, BookPaused], "killed"),
        ([KillSwitchPulled, BookResumed, BookPaused], "paused"),
    ],
)
def test_the_last_command_sets_the_state_once_the_desk_processes_it(commands: list[type[Event]], expected: str) -> None:
    requested = [command(kind, i) for i, kind in enumerate(commands, 2)]
    seen = overview([processed(1), *requested])
    assert (state(seen), seen.books["b"].pending_commands) == ("running", requested)
    for number, each in enumerate(requested):
        seen.apply(event(AlertRaised, 10 + number, cause=each.id))
    assert (state(seen), seen.books["b"].pending_commands) == (expected, [])
    assert state(overview([*requested, processed(20)])) == expected, "its answers are too old to be read"


def test_a_killed_book_is_closing_until_its_positions_are_flat() -> None:
    seen = overview([processed(20), command(KillSwitchPulled, 2), event(PositionChanged, 1, quantity=Decimal(1))])
    assert state(seen) == "closing"
    seen.apply(event(PositionChanged, 3, quantity=Decimal(0)))
    assert state(seen) == "killed"


def test_a_failed_book_is_stopped_until_it_passes_the_failed_entry() -> None:
    failed = event(ProcessingFailed, 7, agent="risk", error="ZeroDivisionError")
    seen = overview([processed(6), failed])
    assert state(seen) == "stopped"
    assert "risk failed at record 7" in seen.books["b"].stop_reason
    seen.apply(processed(6))
    assert state(seen) == "stopped"
    seen.apply(processed(7))
    assert state(seen) == "running"
    assert state(overview([processed(9), failed])) == "running"


FLAGGED = event(NewsFlagged, 5, cause="t1", expires_at=at(10))


@pytest.mark.parametrize(
    "decision",
    [
        command(TextAccepted, 6, text="t1"),
        command(TextRejected, 6, text="t1"),
        event(NewsVetted, 6, text="t1"),
        event(NewsDiscarded, 6, text="t1"),
    ],
)
def test_a_flagged_text_waits_until_it_is_decided_or_expires(decision: Event) -> None:
    seen = overview([FLAGGED, event(NewsFlagged, 5, cause="t0", expires_at=0)])
    seen.apply(event(NewsVetted, 6, cause="t1", text=""))
    view = seen.books["b"]
    assert [each.cause for each in view.texts_to_review(at(10))] == ["t1"]
    assert view.texts_to_review(at(10.1)) == []
    seen.apply(decision)
    assert view.texts_to_review(at(9)) == []
    seen.apply(FLAGGED)
    assert view.texts_to_review(at(9)) == []
    other = event(NewsFlagged, 5, cause="t1", book="other", key="other", expires_at=at(10))
    seen.apply(other)
    assert [each.cause for each in seen.books["other"].texts_to_review(at(9))] == ["t1"], "each book decides for itself"


ASKED = event(ConfirmationRequested, 5, id="c1", proposal="p1", expires_at=at(10))


@pytest.mark.parametrize(
    "answer",
    [
        event(TradeApproved, 6, proposal="p1"),
        event(TradeRejected, 6, proposal="p1"),
    ],
)
def test_a_trade_awaits_confirmation_until_it_is_decided_or_expires(answer: Event) -> None:
    seen = overview([ASKED])
    view = seen.books["b"]
    assert [each.id for each in view.open_confirmations(at(9))] == ["c1"]
    assert view.open_confirmations(at(10)) == []
    seen.apply(answer)
    assert view.open_confirmations(at(9)) == []
    seen.apply(ASKED)
    assert view.open_confirmations(at(9)) == []


def test_a_trade_still_waits_after_an_answer_that_risk_has_not_acted_on() -> None:
    seen = overview([ASKED, command(TradeConfirmed, 6, confirmation="c1"), event(TradeRejected, 6, proposal="p2")])
    assert len(seen.books["b"].open_confirmations(at(9))) == 1


@pytest.mark.parametrize(
    ("processed_seq", "journal_seq", "journal_written_at", "expected"),
    [
        (20, 20, 20, "paused"),
        (20, 25, 20, "paused"),
        (19, 19, 19, "no worker"),  # no sequencer writes the partition's journal
        (19, 19, 20, "no worker"),  # its sequencer knows only other books
        (19, 30, 20, "behind"),
        (None, 30, 20, "behind"),
        (None, 30, 19, "no worker"),
        (None, None, None, "no worker"),
    ],
)
def test_shows_whether_a_book_has_no_worker_or_is_behind(
    processed_seq: int | None, journal_seq: int | None, journal_written_at: int | None, expected: str
) -> None:
    begun = event(BookChanged, 1, settings="{}")
    seen = overview([begun, command(BookPaused, 2), *([] if processed_seq is None else [processed(processed_seq)])])
    if journal_seq is not None and journal_written_at is not None:
        seen.record_journal_ends({"b": journal_seq}, at(journal_written_at))
    (view,) = seen.sorted_views()
    assert view.state(at(20.1)) == expected


@pytest.mark.parametrize(
    ("settings", "waited_s", "expected"),
    [
        ("{}", 11, "no venue"),
        ("{}", 9, "running"),
        ('{"venue": {"latency_ms": 1000}}', 11, "running"),
        ('{"accounts": {"v": {"kind": "own"}}}', 11, "no venue"),
        ('{"accounts": {"v": {"kind": "own"}}}', 9, "running"),
    ],
)
def test_shows_an_unanswered_order(settings: str, waited_s: int, expected: str) -> None:
    progress = msgspec.structs.replace(processed(6), observed_at=at(5 + waited_s / 60), unanswered_since=at(5))
    assert state(overview([event(BookChanged, 1, settings=settings), progress])) == expected


def test_shows_retired_books_only_on_request() -> None:
    seen = overview([event(BookChanged, 1, settings="{}"), event(BookRetired, 7), processed(7)])
    assert seen.sorted_views() == []
    (view,) = seen.sorted_views(retired=True)
    assert view.state(at(5_000)) == "retired"


def mark(minutes: float, profit: int, unrealised: int = 0) -> Event:
    """Return an equity mark of a book that started with 1,000."""
    return event(
        EquityMarked,
        round(minutes),
        observed_at=at(minutes),
        equity=Decimal(1000 + profit),
        realised_pnl=Decimal(profit - unrealised + 3),
        unrealised_pnl=Decimal(unrealised),
        fees=Decimal(3),
    )


def closed(minutes: float, profit: int, cash: int) -> Event:
    """Return the position change of a fill that closes a position."""
    return event(
        PositionChanged,
        round(minutes),
        observed_at=at(minutes),
        quantity=Decimal(0),
        cash=Decimal(cash),
        total_realised_pnl=Decimal(profit),
        total_fees=Decimal(0),
    )


BEGUN = event(BookChanged, 1, settings="{}")
DAYS = [mark(60, 10), mark(1440.01, 25, 5), mark(1500, 21, 4), mark(1560, -7)]
"""Marks at 01:00, at midnight, and at 01:00 and 02:00 of the second day."""


@pytest.mark.parametrize(
    ("events", "now", "expected"),
    [
        ([BEGUN, *DAYS], 1561, -32),
        ([BEGUN, *DAYS[:3]], 1501, -4),
        ([BEGUN, *DAYS[:2]], 1450, 0),
        ([BEGUN, DAYS[0]], 61, 10),  # since the book started
        ([DAYS[0]], 61, None),  # earlier profit is unknown
        ([DAYS[0], DAYS[2]], 1501, 0),  # the day begins with its first mark
        ([BEGUN, DAYS[0]], 1441, None),  # no mark today
        ([BEGUN, *DAYS], 2881, None),
        ([BEGUN, DAYS[0], DAYS[3]], 1561, 0),  # no worker at midnight: as for the breaker, it begins late
        ([BEGUN, *DAYS, closed(1570, -50, 950)], 1571, -75),
        ([BEGUN, *DAYS, closed(1570, -50, 400)], 1571, -32),  # another position is open
    ],
)
def test_todays_profit_counts_from_midnight(events: list[Event], now: float, expected: int | None) -> None:
    again = [*events, *(each for each in events if isinstance(each, EquityMarked))]
    for sequence in (events, again):
        seen = Overview()
        seen.partly_read_partitions.add(partition_of("b"))
        for each in sequence:
            seen.apply(each)
        assert seen.books["b"].profit_today(at(now)) == expected


@pytest.mark.parametrize(("every_min", "expected"), [(60, -28), (10_007, None)])
def test_todays_profit_is_unknown_if_no_mark_was_due_at_midnight(every_min: int, expected: int | None) -> None:
    begun = event(BookChanged, 1, settings=f'{{"mark_every_min": {every_min}}}')
    assert overview([begun, DAYS[0]]).books["b"].profit_today(at(61)) == 10
    assert overview([begun, DAYS[0], *DAYS[2:]]).books["b"].profit_today(at(1561)) == expected


def test_todays_profit_counts_from_the_start_of_a_new_book() -> None:
    assert overview([DAYS[0]]).books["b"].profit_today(at(61)) == 10


def test_lag_is_the_number_of_unprocessed_journal_entries() -> None:
    assert overview([processed(8)]).books["b"].lag is None
    seen = overview([processed(8)])
    seen.record_journal_ends({"b": 12, "c": 3}, at(12))
    seen.record_journal_ends({"b": 11, "c": 3}, at(11))
    assert seen.books["b"].lag == 4
    assert (seen.books["c"].lag, seen.books["c"].seq) == (None, None)


def test_does_not_show_a_book_known_only_from_a_command() -> None:
    seen = overview([command(BookPaused, 1, key="misspelt"), processed(1)])
    assert [view.book for view in seen.sorted_views()] == ["b"]


@pytest.mark.parametrize(
    ("key", "action", "expected"),
    [("b", "stop", "halted"), (BTC, "close", "halted"), ("ETH@x", "stop", "running"), ("b", "ask", "running")],
)
def test_a_book_is_halted_while_breakers_block_all_its_instruments(key: str, action: str, expected: str) -> None:
    settings = event(BookChanged, 1, settings=f'{{"instruments": [{{"id": "{BTC}"}}]}}')
    seen = overview([settings, event(BreakerTripped, 2, key=key, rule="spread", response=action), processed(3)])
    assert state(seen) == expected
    seen.apply(event(BreakerReset, 4, key=key, rule="spread"))
    assert state(seen) == "running"


def test_a_command_that_the_sequencer_refused_neither_waits_nor_counts() -> None:
    pause = command(BookPaused, 1)
    resume = command(BookResumed, 5)
    reasons = {pause.id: "id: is a duplicate of an event taken before", resume.id: "book: there is no book b"}
    letters = [command(RecordRefused, 5, key=id, position="control/0/7", reason=why) for id, why in reasons.items()]
    for events in ([pause, resume, *letters], [*letters, pause, resume]):
        overview = Overview()
        for each in (*events, processed(5)):
            overview.apply(each)
        assert not overview.books["b"].pending_commands
        overview.apply(processed(9))
        assert state(overview) == "paused"
