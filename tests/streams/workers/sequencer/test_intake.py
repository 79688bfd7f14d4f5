"""Which records may enter the journal, and what happens to the others."""

from collections.abc import Sequence
from decimal import Decimal
from itertools import product

import msgspec
import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, market_id
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.parse import parse_book
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BookChangeRequested, BookPaused, BookResumed, Command, KillSwitchPulled
from quorum.schemas.events.execution import OrderAccepted, OrderFilled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.topics import TOPICS, identity
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import STALE_NS, Intake, alert_about, head_of, identity_of
from tests.support.agents.builders import bar
from tests.support.schemas.samples import sparse
from tests.support.streams.accounts import REAL_BOOK, with_account

NOW = 1_700_000_000 * NS_PER_S


def book(name: str, instrument: str, keys: tuple[str, ...] = ("BTC",)) -> Book:
    return parse_book(
        {"name": name, "instruments": [{"id": instrument}], "text": {"keys": keys}, "strategy": {"mode": "advisory"}}
    )


ALPHA = book("alpha", "BTC/USD@x")
BETA = book("beta", "ETH/USD@x", ())

WITHOUT_LIMITS = msgspec.json.encode(REAL_BOOK | {"risk": {}, "strategy": {"mode": "advisory"}}).decode()
WITHOUT_CALENDAR = settings_of(with_account(parse_book(REAL_BOOK), kind="metatrader", exchange=""))
PAID = settings_of(msgspec.structs.replace(ALPHA, venue=VenueSettings(taker_bps=-1e9)))
"""No book file could contain this, but anyone who can write to `control` needs no file."""


def trade(number: int = 1, key: str = "BTC/USD@x", at: int = NOW) -> TradeTicked:
    name = market_id(key, "trade", number)
    return TradeTicked(id=name, key=key, occurred_at=at, observed_at=at, price=1.0, size=1.0, side="buy")


def record(event: Event | bytes | None, topic: str = "ticks", written: int = NOW, offset: int = 0) -> RawRecord:
    value = encode(event) if isinstance(event, Event) else event
    return RawRecord(topic, 0, offset, written // NS_PER_MS, value)


def accept(intake: Intake, received: RawRecord) -> Sequence[str] | str:
    """Return the books that a record is for, or the reason for its refusal."""
    accepted = intake.accept(received, NOW)
    return accepted.reason if isinstance(accepted, RecordRefused) else accepted[1]


def code_of(intake: Intake, received: RawRecord) -> str:
    """Return the code with which a record is refused."""
    return intake.accept(received, NOW).code


def tweet(key: str) -> TweetPosted:
    return TweetPosted(id=f"t{key}", key=key, occurred_at=NOW, observed_at=NOW, author="a", text="up")


def command(name: str, reason: str = "") -> RawRecord:
    paused = BookPaused(id=f"{name}{reason}", key=name, occurred_at=NOW, observed_at=NOW, operator="o", reason=reason)
    return record(paused, "control")


def change(name: str, settings: str, number: int = 0) -> RawRecord:
    asked = BookChangeRequested(
        id=f"{name}{number}", key=name, occurred_at=NOW, observed_at=NOW, operator="o", settings=settings
    )
    return record(asked, "control")


def test_routes_an_event_to_the_books_that_read_it() -> None:
    intake = Intake([ALPHA, BETA])
    assert accept(intake, record(trade())) == ["alpha"]
    assert accept(intake, record(tweet("BTC"), "tweets")) == ["beta", "alpha"], "no keys take every text"
    assert accept(intake, record(tweet("DOGE"), "tweets")) == ["beta"]
    assert accept(intake, command("alpha")) == ["alpha"]


def test_does_not_reject_events_that_no_book_reads() -> None:
    intake = Intake([ALPHA])
    assert intake.is_unread("ticks", head_of(encode(trade(key="DOGE/USD@x"))))
    assert not intake.is_unread("ticks", head_of(encode(trade())))
    assert not intake.is_unread("bars", head_of(encode(trade(key="DOGE/USD@x")))), "it is wrong there"
    assert not intake.is_unread("ticks", head_of(b"{"))
    assert not accept(intake, record(trade(key="DOGE/USD@x")))
    assert not accept(intake, record(tweet("DOGE"), "tweets"))


def test_accepts_a_fill_for_any_instrument() -> None:
    fill = OrderAccepted(id="f", key="DOGE/USD@x", book="alpha", occurred_at=NOW, observed_at=NOW, order="o")
    assert accept(Intake([ALPHA]), record(fill, "paper-fills")) == ["alpha"]
    assert "there is no book alpha" in accept(Intake([BETA]), record(fill, "paper-fills"))


def test_rejects_a_command_signed_for_another_cluster() -> None:
    intake = Intake([ALPHA])
    intake.deployment = "cluster/live."
    pause = BookPaused(id="p", key="alpha", occurred_at=NOW, observed_at=NOW, operator="ann", signature="x")
    elsewhere = replace(pause, deployment="cluster/staging.")
    for signed in (pause, elsewhere):
        assert "is another cluster or namespace" in accept(intake, record(signed, "control"))
    assert accept(intake, record(replace(pause, deployment="cluster/live."), "control")) == ["alpha"]
    assert accept(intake, record(replace(elsewhere, id="q", signature=""), "control")) == ["alpha"]


def test_a_change_request_starts_a_new_book_but_not_a_retired_one() -> None:
    intake = Intake([])
    assert "there is no book alpha" in accept(intake, command("alpha"))
    assert accept(intake, change("alpha", settings_of(ALPHA))) == ["alpha"]
    assert accept(intake, command("alpha", reason="it has begun")) == ["alpha"]
    intake.set_books([], begun=["alpha"], retired={"alpha"})
    assert "alpha has been retired" in accept(intake, change("alpha", settings_of(ALPHA), 1))


@pytest.mark.parametrize(
    ("invalid", "reason"),
    [
        (record(None), "is empty"),
        (record(b"\xff\x00"), "not JSON"),
        (record(b'{"type":"Nonsense"}'), "is not a type of event"),
        (record(encode(trade()).replace(b'"price":1.0', b'"price":-1.0')), "is not a price between 1e-18 and 1e12"),
        (record(b"[" * 2_000_000), "is longer than"),
        (record(trade(), topic="bars"), "belongs on topic ticks"),
        (record(trade(at=NOW + 2 * NS_PER_S)), "lies in the future"),
        (record(trade(at=NOW - STALE_NS - NS_PER_S)), "is stale"),
        (command("nobody"), "there is no book nobody"),
        (change("alpha", "{]"), "no book can run with them"),
        (change("alpha", '{"name":"alpha"}'), "no book can run with them"),
        (change("alpha", settings_of(BETA)), "are those of beta, not of alpha"),
        (change("real", WITHOUT_LIMITS), "must state strategy.rule, risk.order_pct"),
        (change("real", WITHOUT_CALENDAR), "must state the calendar of BTC/USDT@test"),
        (change("alpha", PAID), "neither 0 nor between 0.000001 and 1,000, at `venue.taker_bps`"),
    ],
    ids=lambda invalid: invalid if isinstance(invalid, str) else "",
)
def test_rejects_invalid_records_with_position_and_reason(invalid: RawRecord, reason: str) -> None:
    letter = Intake([ALPHA]).accept(invalid, NOW)
    assert isinstance(letter, RecordRefused)
    assert reason in letter.reason
    assert letter.position == f"{invalid.topic}/0/0"
    assert letter.payload == (invalid.value or b"")[:500_000]
    assert msgspec.json.decode(encode(letter))["type"] == "RecordRefused", "it can be written itself"


def test_accepts_an_old_event_in_an_equally_old_record() -> None:
    old = NOW - 10 * STALE_NS
    assert accept(Intake([ALPHA]), record(trade(at=old), written=old)) == ["alpha"], "we were away, not it"


def test_rejects_duplicates_of_the_newest_events_and_of_those_in_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.streams.workers.sequencer.intake.REMEMBERED_IDS", 5)
    intake = Intake([ALPHA])
    for first in (0, 100):  # the journal is read again whenever a sequencer reopens it
        intake.remember({identity(trade(first)): 0})
        for number in range(first + 1, first + 12):
            for recent in range(max(first, number - 5), number):
                assert "duplicate" in accept(intake, record(trade(recent)))
            assert accept(intake, record(trade(number))) == ["alpha"]
        assert [accept(intake, record(trade(first + each))) for each in (0, 1)] == [["alpha"]] * 2, "forgotten"


def fill(quantity: str = "1") -> OrderFilled:
    return OrderFilled(
        id="order/fill",
        key="BTC/USD@x",
        occurred_at=NOW,
        observed_at=NOW,
        book="alpha",
        order="order",
        side="buy",
        quantity=Decimal(quantity),
        price=Decimal(1),
        fee=Decimal(0),
        leaves_quantity=Decimal(0),
    )


def test_the_same_id_on_another_topic_is_no_duplicate() -> None:
    intake = Intake([ALPHA])
    for event, topic in ((msgspec.structs.replace(tweet("BTC"), id="order/fill"), "tweets"), (fill(), "paper-fills")):
        assert accept(intake, record(event, topic)) == ["alpha"]


@pytest.mark.parametrize("kind", next(topic.events for topic in TOPICS if topic.name == "fills"))
def test_only_a_paper_book_takes_paper_fills(kind: type[Event]) -> None:
    intake = Intake([])
    intake.set_books([ALPHA, with_account(BETA), with_account(BETA, "own", kind="own", exchange="")], begun=["new"])
    taken = []
    for topic, name in product(("paper-fills", "fills"), ("alpha", "beta", "own", "new")):
        event = msgspec.structs.replace(sparse(kind), id=topic, book=name)
        found = accept(intake, record(event, topic))
        if isinstance(found, str):
            assert code_of(intake, record(event, topic)) == "wrong_topic"
        else:
            taken.append((topic, *found))
    assert taken == [
        ("paper-fills", "alpha"),
        ("fills", "alpha"),
        ("fills", "beta"),
        ("fills", "own"),
        ("fills", "new"),
    ]


def test_a_paper_fill_cannot_claim_the_id_of_a_real_one() -> None:
    intake = Intake([ALPHA, with_account(BETA)])
    real = msgspec.structs.replace(fill(), book="beta")
    intake.remember({identity_of("fills", "alpha", real.id): 0})  # as from the journal, after a restart
    assert code_of(intake, record(fill(), "paper-fills")) == "duplicate"
    assert code_of(intake, record(real, "paper-fills")) == "wrong_topic"
    assert accept(intake, record(real, "fills")) == ["beta"]


def test_a_fill_from_a_machine_whose_clock_is_ahead_counts_as_observed_now() -> None:
    at = NOW + 30 * NS_PER_S
    ahead = msgspec.structs.replace(fill(), occurred_at=at, observed_at=at)
    dated = msgspec.structs.replace(fill(), occurred_at=NOW + NS_PER_S)
    assert Intake([ALPHA]).accept(record(ahead, "paper-fills"), NOW) == (dated, ["alpha"])


def test_a_rejected_fill_raises_an_alert_unless_it_is_a_duplicate() -> None:
    intake = Intake([ALPHA])
    assert accept(intake, record(fill(), "paper-fills")) == ["alpha"]
    cases = ((fill(), False), (fill("2"), True), (msgspec.structs.replace(fill(), book="stranger"), True))
    for again, is_alert in cases:
        letter = intake.accept(record(again, "paper-fills"), NOW)
        assert isinstance(letter, RecordRefused)
        assert (alert_about(letter, "alpha") is not None) == is_alert, letter.reason
        real = msgspec.structs.replace(letter, position=letter.position.replace("paper-fills", "fills"))
        assert (alert_about(real, "alpha") is not None) == is_alert, letter.reason
    letter = intake.accept(record(b"?", "ticks"), NOW)
    assert isinstance(letter, RecordRefused)
    assert alert_about(letter, "") is None


def test_accepts_the_corrected_version_of_a_rejected_event() -> None:
    intake = Intake([ALPHA])
    assert "future" in accept(intake, record(trade(at=NOW + 5 * NS_PER_S)))
    assert accept(intake, record(trade())) == ["alpha"]


def test_sequencers_that_share_a_record_decode_it_once_but_judge_it_each_by_itself() -> None:
    shared = record(trade())
    first = Intake([ALPHA])
    second = Intake([ALPHA])
    one = first.accept(shared, NOW)
    other = second.accept(shared, NOW)
    assert not isinstance(one, RecordRefused)
    assert not isinstance(other, RecordRefused)
    assert one[0] is other[0]
    assert "duplicate" in accept(first, shared)
    assert isinstance(Intake([ALPHA]).accept(shared, NOW - 2 * NS_PER_S), RecordRefused)
    invalid = record(replace(trade(), occurred_at=NOW + 2 * NS_PER_S))
    assert all("before it occurred" in accept(intake, invalid) for intake in (first, second))


def test_the_same_refusal_has_the_same_dead_letter_id() -> None:
    first, second = (Intake([ALPHA]).accept(record(b"?", offset=7), at) for at in (NOW, NOW + 1))
    assert isinstance(first, RecordRefused)
    assert isinstance(second, RecordRefused)
    assert first.id == second.id


def test_clamps_future_timestamps_while_the_clock_is_in_doubt() -> None:
    intake = Intake([ALPHA])
    ahead = trade(at=NOW + 3_600 * NS_PER_S)
    assert isinstance(intake.accept(record(ahead), NOW), RecordRefused)
    accepted = intake.accept(record(ahead), NOW, latest=ahead.observed_at)
    assert not isinstance(accepted, RecordRefused)
    assert accepted == (msgspec.structs.replace(trade(), occurred_at=NOW + NS_PER_S), ["alpha"])


@pytest.mark.parametrize("kind", [KillSwitchPulled, BookPaused, BookResumed])
def test_a_sender_whose_clock_is_fast_can_still_halt_a_book(kind: type[Command]) -> None:
    at = NOW + 5 * NS_PER_S
    given = kind(id="1", key="alpha", occurred_at=at, observed_at=at, operator="ann")
    accepted = Intake([ALPHA]).accept(record(given, "control"), NOW)
    if kind is BookResumed:
        assert isinstance(accepted, RecordRefused)
    else:
        assert accepted == (replace(given, observed_at=NOW), ["alpha"])


def test_a_slow_clock_dates_no_event_before_one_that_preceded_it() -> None:
    intake = Intake([ALPHA])
    times = []
    for tenths in range(20):
        tick = trade(tenths, at=NOW + tenths * NS_PER_S // 10)
        accepted = intake.accept(record(tick), NOW, latest=tick.observed_at)
        assert not isinstance(accepted, RecordRefused)
        times.append(accepted[0].occurred_at)
    assert times == sorted(times)


def test_refuses_a_second_book_in_an_account_however_it_is_dated() -> None:
    first = with_account(book("first", "BTC/USD@x"), "first")
    intake = Intake([])
    intake.running_books = [first]
    assert "first already trades" in accept(intake, change("twin", settings_of(with_account(first, "twin"))))
    assert accept(intake, change("first", settings_of(first), 1)) == ["first"]


def test_refuses_settings_that_trade_at_a_close_that_has_passed() -> None:
    optimist = parse_book({"name": "a", "instruments": [{"id": "BTC/USD@x"}], "execution": {"at": "same_close"}})
    assert "only a backtest" in accept(Intake([]), change("a", settings_of(optimist)))


def test_a_signed_command_that_came_too_early_cannot_be_sent_again_later() -> None:
    intake = Intake([book("a", "BTC/USD@x")])
    later = NOW + 60 * NS_PER_S
    early = replace(
        sparse(BookResumed), key="a", book="", occurred_at=later, observed_at=later, signature="A" * 86 + "=="
    )
    refused = [intake.accept(record(early, "control", later), now) for now in (NOW, later)]
    assert [isinstance(each, RecordRefused) and each.reason.split()[0] for each in refused] == [
        "BookResumed.observed_at",
        "BookResumed.id",
    ]


def test_only_a_future_on_paper_is_priced_or_filled_below_zero() -> None:
    oil = {"id": "CL@x", "kind": "future", "expiry": "2030-01-01T00:00:00Z"}
    future = parse_book({"name": "oil", "instruments": [oil]})
    tick = record(msgspec.structs.replace(trade(key="CL@x"), price=-37.63))
    fill = record(msgspec.structs.replace(sparse(OrderFilled), key="CL@x", book="oil", price=Decimal(-37)), "fills")
    for received in (tick, fill):
        assert accept(Intake([future]), received) == ["oil"]
        for other in (book("oil", "CL@x"), with_account(future)):
            assert "only a future on paper" in accept(Intake([other]), received)


def test_a_tick_that_a_much_newer_one_has_overtaken_is_refused() -> None:
    live = Intake([ALPHA, BETA])
    rehearsal = Intake([ALPHA], is_live=False)
    new, late, old = (record(trade(age, at=NOW - age * NS_PER_S)) for age in (0, 60, 61))
    assert [accept(rehearsal, each) for each in (new, late, old)] == [["alpha"]] * 3
    assert [accept(live, each) for each in (new, late)] == [["alpha"]] * 2
    assert code_of(live, old) == "stale"
    assert accept(live, record(trade(key="ETH/USD@x", at=NOW - 90 * NS_PER_S))) == ["beta"]


def test_a_clock_that_is_set_back_holds_up_no_ticks() -> None:
    intake = Intake([ALPHA])
    ahead = NOW + 3_600 * NS_PER_S
    assert not isinstance(intake.accept(record(trade(1, at=ahead), written=ahead), ahead), RecordRefused)
    assert accept(intake, record(trade(2))) == ["alpha"]
    behind = NOW - 3_600 * NS_PER_S
    assert accept(intake, record(trade(3, at=behind), written=behind)) == ["alpha"]


def test_a_bar_from_a_slow_clock_is_dated_at_its_end() -> None:
    closed = bar(1, 100.0, key="BTC/USD@x")
    early = replace(closed, observed_at=(now := closed.occurred_at - 500 * NS_PER_MS))
    assert Intake([ALPHA]).accept(record(early, "bars", now), now) == (closed, ["alpha"])


@pytest.mark.parametrize(
    ("first", "topic", "changes", "is_harmless"),
    [
        (fill(), "fills", {"observed_at": NOW + 1}, True),
        (fill(), "fills", {"observed_at": NOW + 1, "occurred_at": NOW + 1, "signature": "other"}, True),
        (fill(), "fills", {"observed_at": NOW + 1, "fee": Decimal(7)}, False),
        (trade(), "ticks", {"observed_at": NOW + 1}, True),
        (trade(), "ticks", {"occurred_at": NOW - 1}, False),
    ],
)
def test_a_repeat_may_have_fresh_times(first: Event, topic: str, changes: dict[str, object], is_harmless: bool) -> None:
    intake = Intake([ALPHA])
    assert accept(intake, record(first, topic)) == ["alpha"]
    letter = intake.accept(record(replace(first, **changes), topic), NOW)
    assert isinstance(letter, RecordRefused)
    assert letter.code == ("duplicate" if is_harmless else "conflict")
    assert (alert_about(letter, "alpha") is None) == (is_harmless or topic == "ticks")
