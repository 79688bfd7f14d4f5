"""Taking ordinary ticks in runs gives the same journal and the same refusals as taking each input by itself."""

import json
from random import Random

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import encode, parse
from quorum.schemas.events.control import BookPaused
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.events.operations import RecordRefused
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import Intake, OrdinaryTicks
from quorum.streams.workers.sequencer.numbering import JournalNumbering
from quorum.streams.workers.sequencer.writer import MAX_FRAME_BYTES, frames_of

START = 1_700_000_000 * NS_PER_S
KEYS = ["AAA/USD@x", "BBB/USD@x", "CCC/USD@x"]
BOOKS = [
    parse_book({"name": name, "instruments": [{"id": key} for key in keys], "strategy": {"mode": "advisory"}})
    for name, keys in (("alpha", KEYS[:2]), ("beta", KEYS[1:]))
]
FAULTS = [
    {"id": "t0"},
    {"id": "t1", "key": KEYS[0]},
    {"key": "DDD/USD@x"},
    {"price": -1.0},
    {"size": 0.0},
    {"occurred_at": START - 100 * NS_PER_S},
    {"occurred_at": START - 1_000 * NS_PER_S, "observed_at": START - 1_000 * NS_PER_S},
    {"observed_at": START + 1_000 * NS_PER_S},
]


def batches_of(seed: int) -> list[tuple[int, list[RawRecord]]]:
    """Return batches of mostly ordinary ticks, each with the time at which it is read: at once, or in a backlog."""
    random = Random(seed)
    at = now = START
    batches = []
    for batch in range(30):
        records = []
        for row in range(random.choice([1, 2, 20, 60])):
            at += random.choice([0, 1, 50, 500]) * NS_PER_MS
            number = batch * 60 + row
            head = {"id": f"t{number}", "key": random.choice(KEYS), "occurred_at": at, "observed_at": at}
            event: Event = TradeTicked(**head, price=1.0, size=1.0)
            topic = "ticks"
            if random.random() < 0.1:
                event = replace(event, **random.choice(FAULTS))
            elif random.random() < 0.3:
                event = QuoteTicked(**head, bid=1.0, ask=random.choice([2.0] * 9 + [0.5]), bid_size=1.0, ask_size=1.0)
            elif random.random() < 0.03:
                event = BookPaused(**head | {"key": "alpha"}, operator="ann", reason="test")
                topic = random.choice(["control", "control", "ticks"])
            value = random.choice([encode(event), json.dumps(json.loads(encode(event))).encode()] * 30 + [b"{", None])
            records.append(RawRecord(topic, 0, number, at // NS_PER_MS, value))
        now = max(now, at + random.choice([0, 0, 0, 3, 8, 60]) * NS_PER_S)
        batches.append((now, records))
    return batches


def journal_of(seed: int, *, in_runs: bool) -> tuple[dict[str, list[Event]], list[RecordRefused], int]:
    """Return each book's journal, the dead letters, and the number of runs."""
    intake = Intake(BOOKS[: 1 + seed % 2])
    numbering = JournalNumbering()
    journals: dict[str, list[Event]] = {book.name: [] for book in BOOKS}
    letters = []
    runs = 0
    for now, records in batches_of(seed):
        for record in records if in_runs else ():
            record.parsed_price = parse(record.value or b"")
        for item in intake.accept_ordinary_ticks(records, now) if in_runs else records:
            if isinstance(item, OrdinaryTicks):
                runs += 1
                for book, ticks in item.by_book.items():
                    numbering.append_ticks(ticks, book, now, journals[book])
            elif isinstance(accepted := intake.accept(item, now), RecordRefused):
                letters.append(accepted)
            else:
                event, books = accepted
                for book in books:
                    numbering.append(event, book, now, journals[book])
    return journals, letters, runs


@pytest.mark.parametrize("seed", range(20))
def test_runs_of_ticks_change_neither_journal_nor_refusals(seed: int) -> None:
    journals, letters, runs = journal_of(seed, in_runs=True)
    assert runs > 30
    assert len({letter.reason.partition(":")[0] for letter in letters}) > 4
    assert (journals, letters, 0) == journal_of(seed, in_runs=False)


@pytest.mark.parametrize("count", [0, 1, 10_000])
def test_frames_hold_every_record_whole_and_stay_within_their_size(count: int) -> None:
    tick = TradeTicked(id="t", key=KEYS[0], occurred_at=START, observed_at=START, price=1.0, size=1.0)
    records = [replace(tick, seq=seq) for seq in range(count)]
    frames = list(frames_of(records))
    assert b"\n".join(frames) == b"\n".join(map(encode, records))
    assert frames
    assert all(len(frame) <= MAX_FRAME_BYTES and frame[-1:] in (b"", b"}") for frame in frames)
