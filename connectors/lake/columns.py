"""Converts each kind of event to the lake's columns and back.

The columns are those of an archive, so a replay reads a lake like an archive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from hashlib import blake2b
from typing import Any, NamedTuple

import pyarrow as pa

from quorum.connectors.archive.folders import SCHEMAS
from quorum.connectors.lake.rebuild import SIDES, Rebuilt, of_events, of_quotes, of_trades
from quorum.schemas.base import NS_PER_S, Event, market_id
from quorum.schemas.codec import decode
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked, TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted

_INT64_MAX = 2**63 - 1


class EventColumns(NamedTuple):
    """Events in columns."""

    columns: Mapping[str, Sequence[Any]]
    exact: Sequence[bool]
    """Whether each event can be restored exactly from the columns."""


class Form(NamedTuple):
    """How events of one type are stored in files."""

    kind: str
    schema: pa.Schema
    to_columns: Callable[[Sequence[Any]], EventColumns]
    """Converts events to columns."""
    to_records: Callable[[pa.Table], Rebuilt]
    """Converts columns to the records of their events."""


def form_of(kind: str) -> Form | None:
    """Return the form of a kind with its own columns, or None if its events are stored whole."""
    return _FORMS.get(kind)


def kind_of(event: type[Event], topic: str) -> str:
    """Return the kind of file in which an event of a topic is stored."""
    return _KINDS.get(event, topic)


def envelope(events: Sequence[Event]) -> dict[str, list[Any]]:
    """Return the columns that are stored besides the bytes of whole events."""
    return {
        "id": [event.id for event in events],
        "key": [event.key for event in events],
        "occurred_at": [event.occurred_at for event in events],
        "observed_at": [event.observed_at for event in events],
    }


def _times(events: Sequence[Event]) -> dict[str, list[Any]]:
    return {
        "key": [event.key for event in events],
        "occurred_at": [event.occurred_at for event in events],
        "observed_at": [event.observed_at for event in events],
    }


def _is_plain(event: Event) -> bool:
    """Return whether an event belongs to no book and has the default version. The columns have no place for these
    fields.
    """
    return not (event.book or event.seq or event.cause or event.v != 1)


def _numbered(events: Sequence[Event], marks: Iterable[str]) -> tuple[list[int], list[bool]]:
    """Return each event's number, and whether its id can be derived from it. Otherwise the number is a digest of the
    id.
    """
    numbers, exact = [], []
    for event, mark, is_plain in zip(events, marks, map(_is_plain, events), strict=True):
        id_ = event.id
        try:
            number = int(id_[id_.rfind("/") + 1 :])
        except ValueError:
            number = _INT64_MAX + 1
        if f"{event.key}/{mark}/{number}" == id_ and -_INT64_MAX <= number <= _INT64_MAX:
            numbers.append(number)
            exact.append(is_plain)
        else:
            numbers.append(int.from_bytes(blake2b(id_.encode(), digest_size=8).digest()) >> 1)
            exact.append(False)
    return numbers, exact


def _trade_columns(events: Sequence[TradeTicked]) -> EventColumns:
    numbers, exact = _numbered(events, ["trade"] * len(events))
    return EventColumns(
        _times(events)
        | {
            "number": numbers,
            "price": [event.price for event in events],
            "size": [event.size for event in events],
            "side": [SIDES[event.side] for event in events],
        },
        exact,
    )


def _quote_columns(events: Sequence[QuoteTicked]) -> EventColumns:
    numbers, exact = _numbered(events, ["quote"] * len(events))
    return EventColumns(_times(events) | {"number": numbers} | _fields(events, "bid ask bid_size ask_size"), exact)


def _bar_mark(interval_ns: int) -> str:
    return f"bar{interval_ns // NS_PER_S}"


def _bar_columns(events: Sequence[BarClosed]) -> EventColumns:
    numbers, exact = _numbered(events, [_bar_mark(event.interval_ns) for event in events])
    values = _fields(events, "open high low close volume interval_ns")
    return EventColumns(_times(events) | {"number": numbers} | values, exact)


def _of_bars(table: pa.Table) -> Rebuilt:
    return of_events(
        BarClosed(id=market_id(row["key"], _bar_mark(row["interval_ns"]), row.pop("number")), **row)
        for row in table.select(SCHEMAS["bars"].names).to_pylist()
    )


def _flat_columns(events: Sequence[Event], kind: str) -> EventColumns:
    return EventColumns(_fields(events, " ".join(SCHEMAS[kind].names)), [_is_plain(event) for event in events])


def _of_flat(table: pa.Table, kind: str, event: type[Event]) -> Rebuilt:
    return of_events(event(**row) for row in table.select(SCHEMAS[kind].names).to_pylist())


def of_whole_events(table: pa.Table) -> Rebuilt:
    """Return the records of events that are stored as their bytes."""
    return of_events(map(decode, table["event"].to_pylist()))._replace(value=table["event"])


def _fields(events: Sequence[Event], names: str) -> dict[str, Sequence[Any]]:
    return {name: [getattr(event, name) for event in events] for name in names.split()}


_FLAT: dict[str, type[Event]] = {"tweets": TweetPosted, "news": NewsPublished, "funding": FundingSettled}
"""Kinds whose columns are the fields of their event."""
_FORMS: dict[str, Form] = {
    "trades": Form("trades", SCHEMAS["trades"], _trade_columns, of_trades),
    "quotes": Form("quotes", SCHEMAS["quotes"], _quote_columns, of_quotes),
    "bars": Form("bars", SCHEMAS["bars"], _bar_columns, _of_bars),
} | {
    kind: Form(
        kind,
        SCHEMAS[kind],
        lambda events, kind=kind: _flat_columns(events, kind),  # type: ignore[misc]
        lambda table, kind=kind: _of_flat(table, kind, _FLAT[kind]),  # type: ignore[misc]
    )
    for kind in _FLAT
}
_KINDS: dict[type[Event], str] = {TradeTicked: "trades", QuoteTicked: "quotes", BarClosed: "bars"}
