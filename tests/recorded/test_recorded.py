"""The recorded books trade as recorded. `python -m tests.recorded --help` says what to do if one does not."""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b

import pytest
from msgspec.structs import replace

from quorum.runtime import jit
from quorum.schemas import base
from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested
from tests.recorded.books import BOOKS, case_of
from tests.recorded.digest import digests_of, read_record
from tests.recorded.host import Host

RECORD = read_record()


@pytest.fixture(scope="module", autouse=True)
def _interpreted() -> Iterator[None]:
    with jit.forced("interpreted"):
        yield


def events_of(number: int) -> list[Event]:
    host = Host(case_of(number))
    host.run()
    return host.events


@pytest.mark.parametrize("number", [pytest.param(n, marks=pytest.mark.slow if n % 10 else ()) for n in BOOKS])
def test_a_book_trades_as_recorded(number: int) -> None:
    assert digests_of(events_of(number)) == RECORD[number]


def test_other_ids_give_the_same_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    before = events_of(0)
    monkeypatch.setattr(base, "_BLAKE2B_128", blake2b(b"other", digest_size=16))
    after = events_of(0)
    assert after != before
    assert digests_of(after) == digests_of(before)


def test_a_larger_order_changes_the_digest() -> None:
    events = events_of(0)
    first = next(event for event in events if isinstance(event, OrderRequested))
    larger = [replace(first, quantity=first.quantity * 2) if event is first else event for event in events]
    assert digests_of(larger).orders != digests_of(events).orders
