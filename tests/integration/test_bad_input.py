"""Invalid input goes to the dead letters with its bytes and the reason; valid input is journaled."""

import re
import time
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.replay.audit.run import audit
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import MAX_RECORD_BYTES, decode, encode
from quorum.schemas.events.control import (
    AnalysisRequested,
    BookPaused,
    BookResumed,
    KillSwitchPulled,
    RulesChanged,
    RulesProposed,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    TradeWithdrawn,
    UnlockRequested,
    WriteOffRequested,
)
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderAccepted, OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed, ReviewRequested
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked, SeriesPublished, TradeTicked
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.rollout import DemotionRequested, PromotionRequested
from quorum.schemas.events.targets import StrategyFailed, TargetsStated
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.schemas.topics import DEAD_LETTERS, TOPIC_OF, TOPICS, TOPICS_OF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.raw_records import MAX_PAYLOAD_BYTES
from quorum.streams.workers.sequencer.intake import TIMELESS
from tests.support.integration.session import Session, write_live_book
from tests.support.patience import PATIENCE_S

BTC = "BTC/USD@synthetic"
BAR = {"open": 9.0, "high": 9.0, "low": 9.0, "close": 9.0, "volume": 1.0, "interval_ns": 60 * NS_PER_S}
ASKED: dict[str, Any] = {"question": "q", "instrument": BTC, "model": "trend", "book": "alpha"}
FILL: dict[str, Any] = {"order": "o", "book": "alpha"}
ORDER: dict[str, Any] = {"key": "alpha", "operator": "test"}
GOOD: tuple[tuple[type[Event], dict[str, Any]], ...] = (
    (TradeTicked, {"price": 9.0, "size": 1.0}),
    (QuoteTicked, {"bid": 9.0, "ask": 9.5, "bid_size": 1.0, "ask_size": 1.0}),
    (BarClosed, BAR),
    (TweetPosted, {"key": "BTC", "author": "a", "text": "up"}),
    (FundingSettled, {"rate": 0.0001}),
    (SeriesPublished, {"name": "rate", "reading": 0.01}),
    (CorporateActionTaken, {"action": "dividend", "per_share": 0.01}),
    (NewsPublished, {"key": "ETH", "source": "s", "title": "down"}),
    (VerdictGiven, ASKED | {"action": "BUY", "confidence": 0.9}),
    (VerdictFailed, ASKED | {"reason": "timeout"}),
    (StrategyFailed, {"book": "alpha", "file": "mine.py", "error": "no"}),
    (OrderAccepted, FILL),
    (OrderRejected, FILL | {"reason": "no"}),
    (
        OrderFilled,
        FILL
        | {
            "side": "buy",
            "quantity": Decimal(1),
            "price": Decimal(9),
            "fee": Decimal(0),
            "leaves_quantity": Decimal(0),
        },
    ),
    (OrderCanceled, FILL),
    (OrderExpired, FILL),
    (BookPaused, ORDER),
    (BookResumed, ORDER),
    (KillSwitchPulled, ORDER),
    (TradeConfirmed, ORDER | {"confirmation": "c"}),
    (TradeDeclined, ORDER | {"confirmation": "c"}),
    (TradeRequested, ORDER | {"instrument": BTC, "target": "flat"}),
    (TradeWithdrawn, ORDER | {"request": "r"}),
    (UnlockRequested, ORDER | {"instrument": BTC}),
    (WriteOffRequested, ORDER | {"instrument": BTC, "price": Decimal(0)}),
    (TextAccepted, ORDER | {"text": "t"}),
    (TextRejected, ORDER | {"text": "t"}),
    (ReviewRequested, ORDER),
    (AnalysisRequested, ORDER | {"instrument": BTC}),
    (LessonApproved, ORDER | {"lesson": "l"}),
    (LessonDismissed, ORDER | {"lesson": "l"}),
    (PromotionRequested, ORDER | {"model": "m"}),
    (DemotionRequested, ORDER | {"model": "m"}),
    (RulesProposed, ORDER | {"changes": {"no_such_limit": 1.0}}),
    (RulesChanged, ORDER | {"changes": {"no_such_limit": 1.0}}),
)
"""One event of each input type. None matches a request or order of the book, which must tolerate that."""
WITHOUT_BOOK = ("ticks", "bars", "funding", "actions", "series", "tweets", "news")


def good(kind: type[Event], fields: dict[str, Any], name: str, *, age_s: float = 0.0) -> Event:
    now = time.time_ns() - int(age_s * NS_PER_S)
    envelope: dict[str, Any] = {"id": name, "key": BTC, "occurred_at": now, "observed_at": now}
    return kind(**envelope | fields)


def invalid_variants(kind: type[Event], fields: dict[str, Any]) -> Iterator[tuple[bytes | None, str]]:
    """Yield invalid records of a type, each with a pattern for the reason in its dead letter."""
    name = kind.__name__
    written = encode(good(kind, fields, f"{name}-spoilt"))
    plain: dict[str, Any] = msgspec.json.decode(written)
    yield b"\xff\xfe" + name.encode(), r"not JSON|not UTF-8"
    yield written[:-1], "not JSON"
    yield None, "is empty"
    yield b"", "not JSON"
    yield msgspec.json.encode(plain | {"id": 7}), r"\.id"
    yield msgspec.json.encode(plain | {"v": 99}), "version 99 is not known"
    yield msgspec.json.encode(plain | {"colour": "red"}), r"colour.*is not a field"
    yield msgspec.json.encode({field: value for field, value in plain.items() if field != "observed_at"}), "is missing"
    yield msgspec.json.encode(plain | {"type": "Nonsense"}), "is not a type of event"
    yield written[:-1] + b" " * MAX_RECORD_BYTES + b"}", "is longer than"
    foreign = TradeTicked if TOPIC_OF[kind] != "ticks" else BarClosed
    stray = good(foreign, BAR if foreign is BarClosed else {"price": 1.0, "size": 1.0}, f"{name}-stray")
    yield encode(stray), "belongs on topic"
    if TOPIC_OF[kind] not in TIMELESS and kind not in (KillSwitchPulled, BookPaused):
        yield encode(good(kind, fields, f"{name}-future", age_s=-PATIENCE_S)), "lies in the future"
    if TOPIC_OF[kind] not in TIMELESS:
        yield encode(good(kind, fields, f"{name}-stale", age_s=1000)), "is stale"
    if TOPIC_OF[kind] not in WITHOUT_BOOK:
        yield encode(good(kind, fields | {"book": "nobody"}, f"{name}-nobody")), "there is no book nobody"


def wait_for_letters(session: Session, count: int) -> list[RecordRefused]:
    letters: list[RecordRefused] = []

    def have_arrived() -> bool:
        letters[:] = [
            letter
            for message in read_partition(session.kafka, DEAD_LETTERS, 0, 0)
            if isinstance(letter := decode(message.value() or b""), RecordRefused)
        ]
        return len(letters) >= count

    session.wait_for(f"{count} dead letters", have_arrived)
    return letters


def test_invalid_input_becomes_dead_letters_while_valid_input_is_journaled(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    session = Session(kafka, tmp_path)
    session.books = [tmp_path / "alpha.yaml"]
    bad: list[tuple[str, bytes | None, str]] = []

    try:
        session.start("ops", "worker", "sequencer")
        session.start("ops", "worker", "desk")
        for kind, fields in GOOD:
            topic = TOPICS_OF[kind][-1]
            for value, reason in invalid_variants(kind, fields):
                session.send(topic, value)
                bad.append((topic, value, reason))
            event = good(kind, fields, f"{kind.__name__}-good")
            session.send_unchanged(event, event, event)
            bad += [(topic, encode(event), "is a duplicate")] * 2
        outside = {"book": "alpha", "targets": (), "bar_end": time.time_ns()}
        uninvited = encode(good(TargetsStated, outside, "uninvited")), "takes no other program's targets"
        for value, reason in *invalid_variants(TargetsStated, outside), uninvited:
            session.send("external-targets", value)
            bad.append(("external-targets", value, reason))
        late = good(OrderFilled, dict(GOOD)[OrderFilled], "late-fill", age_s=2000)
        session.send_unchanged(late)
        session.send("fills", b"?")
        session.flush()
        bad.append(("fills", b"?", "not JSON"))
        letters = wait_for_letters(session, len(bad))
        session.wait_until_processed(book)
        done = export(KafkaLog(kafka), book.name, tmp_path / "run")
    finally:
        session.close()
    assert len(letters) == len(bad)
    for topic, value, reason in bad:
        payload = (value or b"")[:MAX_PAYLOAD_BYTES]
        matching = [each for each in letters if each.payload == payload and each.position.startswith(f"{topic}/")]
        assert any(re.search(reason, each.reason) for each in matching), (topic, payload[:200], reason, matching[:3])
    assert {topic.name for topic in TOPICS if topic.is_input} == {letter.position.split("/")[0] for letter in letters}
    audited = audit(tmp_path / "run")
    assert audited.journal_entries == done.journal_entries
    assert not audited.not_checked, "each input that the journal lacks has its dead letter"
    types = session.count_types(tmp_path / "run")
    expected = Counter(kind.__name__ for kind, _ in GOOD) + Counter({"OrderFilled": 1})
    assert {name: types[name] for name in expected} == dict(expected), "each that is good is journaled once"
    assert types["ProcessingFailed"] == 0


@pytest.mark.nightly
def test_a_restarted_sequencer_still_rejects_duplicates(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    session = Session(kafka, tmp_path)
    session.books = [tmp_path / "alpha.yaml"]
    first = good(*GOOD[2], "first")
    try:
        sequencer = session.start("ops", "worker", "sequencer")
        _ = session.start("ops", "worker", "desk")
        session.send_unchanged(first)
        # More journal records than a new sequencer reads to find its position.
        for n in range(100):
            session.send_unchanged(good(*GOOD[2], f"bar-{n}"))
            time.sleep(0.02)
        session.wait_until_processed(book)
        session.kill(sequencer)
        session.start("ops", "worker", "sequencer")
        session.send_unchanged(first)
        (letter,) = wait_for_letters(session, 1)
        export(KafkaLog(kafka), book.name, tmp_path / "run")
    finally:
        session.close()
    assert letter.code == "duplicate"
    assert session.count_types(tmp_path / "run")["BarClosed"] == 101
