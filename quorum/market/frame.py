"""Frames: batches of market events as columns, in journal order.

A live frame contains one event, a replayed one tens of thousands. Where frames are cut makes no difference; tests prove
this for every agent.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from itertools import chain, compress, repeat
from operator import attrgetter
from typing import Literal, NamedTuple, cast, override

import numpy as np
import numpy.typing as npt

from quorum.schemas.base import NS_PER_S, Event, market_id
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.fields import BAR_PRICES

Floats = npt.NDArray[np.float64]
Ints = npt.NDArray[np.int64]
Depths = npt.NDArray[np.object_]
"""The `depth` of each row's quote, as the bytes of its floats; empty for other rows."""

Row = tuple[int, int, int, int, int, list[float], str]
"""One market event of a `Frame`: kind, instrument, number, occurred_at, observed_at, values and id."""

BAR = 0
TRADE = 1
QUOTE = 2
"""Kinds of rows."""
WIDTH = 6
"""Number of values in a row. Bar: open, high, low, close, volume, interval_ns. Trade: price, size, side (1 buy, -1
sell, 0 unknown), 0, 0, 0. Quote: bid, ask, bid_size, ask_size, 0, 0."""
EVERY_INSTRUMENT = -1
MAX_NUMBER = 2**63 - 1
MAX_NUMBER_DIGITS = 19
_SIDES: tuple[Literal["unknown", "buy", "sell"], ...] = ("unknown", "buy", "sell")
_SIGNS = {"unknown": 0.0, "buy": 1.0, "sell": -1.0}
_KINDS: dict[type[Event], int] = {BarClosed: BAR, TradeTicked: TRADE, QuoteTicked: QUOTE}
_FIELDS_OF: dict[type[Event], tuple[str, ...]] = {
    BarClosed: ("open", "high", "low", "close", "volume", "interval_ns"),
    TradeTicked: ("price", "size", "side"),
    QuoteTicked: ("bid", "ask", "bid_size", "ask_size"),
}
"""The fields of each market event that make up the values of its row. Zeros follow them."""
_READ_FIELDS = {event_type: attrgetter(*fields) for event_type, fields in _FIELDS_OF.items()}


def kind_name(kind: int, interval_ns: int) -> str:
    """Return the label that a market event has in its id: `trade`, `quote`, or `bar60` for a bar of 60 seconds."""
    return f"bar{interval_ns // NS_PER_S}" if kind == BAR else ("", "trade", "quote")[kind]


def row_id(instrument: str, kind: int, interval_ns: int, number: int) -> str:
    """Return the default id of a market event, such as `BTC/USD@binance/trade/42`.

    `kind` is `BAR`, `TRADE` or `QUOTE`, and `interval_ns` is a bar's length. `number` is the exchange's trade or update
    id, or a bar's opening time in ns.
    """
    return market_id(instrument, kind_name(kind, interval_ns), number)


@lru_cache
def index_of(instruments: tuple[str, ...]) -> dict[str, int]:
    """Return the index of each instrument. The result is shared, and must not be changed."""
    return {name: k for k, name in enumerate(instruments)}


def joined_depth(parts: Sequence[tuple[Depths | None, int]]) -> Depths | None:
    """Concatenate the order-book depth of consecutive batches of market events, each given with its number of rows."""
    if all(depth is None for depth, _ in parts):
        return None
    return np.concatenate([np.full(rows, b"", object) if depth is None else depth for depth, rows in parts])


def joined_spreads(parts: Sequence[tuple[Floats | None, int]]) -> Floats | None:
    """Concatenate the bars' spreads of consecutive batches of market events, each given with its number of rows."""
    if all(spreads is None for spreads, _ in parts):
        return None
    return np.concatenate([np.zeros((rows, BAR_PRICES)) if spreads is None else spreads for spreads, rows in parts])


class Columns(NamedTuple):
    """The numeric arrays of a `Frame`, which is a batch of market events with one row per event."""

    kind: Ints
    instrument: Ints
    number: Ints
    occurred_at: Ints
    observed_at: Ints
    values: Floats


class Published(NamedTuple):
    """All values of one external series, such as a funding rate, as arrays in the order in which they became known."""

    observed_at: Ints
    occurred_at: Ints
    instrument: Ints
    """An index, or EVERY_INSTRUMENT."""
    value: Floats
    published_at: Ints
    """Earlier than `observed_at` if a live book has fetched the value late."""


class ArchivedSeries(dict[str, Published]):
    """An archive's series by name, as far as they are published within a replay's time span."""

    def __init__(self, within_span: Mapping[str, Published], read_all: Callable[[], Mapping[str, Published]]) -> None:
        """`read_all` returns the series of any time. It is called only if a replay lacks one that its book reads."""
        super().__init__(within_span)
        self.read_all = read_all

    @override
    def __reduce__(self) -> tuple[type[ArchivedSeries], tuple[object, ...]]:
        """Pickle the values themselves, since another process has no open archive."""
        return ArchivedSeries, (dict(self), partial(dict, self.read_all()))


class Frame:
    """Columns of equal length `n`; row i is one market event.

    instruments: ids that `instrument` indexes, in the book's order.
    kind, instrument, number, occurred_at, observed_at: int64[n]. `number` is the source's own number of the event
    (trade id, update id, or a bar's opening time in ns). The event's id is derived from it.
    values: float64[n, 6], see WIDTH.
    ids: for each row, the id if its producer assigned one, else empty; `()` if all ids are derived.
    series: an archive's series by name, shared by its frames. They are read only up to each bar.
    depth: see `Depths`; None stands for no depth in any row.
    spreads: float64[n, 4], each bar's `BarClosed.spreads`, or zeros if it has none; None if no row has any.
    columns: the numeric arrays from `kind` to `values`, in that order.
    """

    __slots__ = (
        "columns",
        "depth",
        "ids",
        "instrument",
        "instruments",
        "kind",
        "number",
        "observed_at",
        "occurred_at",
        "series",
        "spreads",
        "values",
    )

    def __init__(
        self,
        instruments: tuple[str, ...],
        kind: Ints,
        instrument: Ints,
        number: Ints,
        occurred_at: Ints,
        observed_at: Ints,
        values: Floats,
        ids: tuple[str, ...] = (),
        series: Mapping[str, Published] | None = None,
        depth: Depths | None = None,
        spreads: Floats | None = None,
    ) -> None:
        """Take valid columns in journal order. A column is copied only if it has another type or layout."""
        self.instruments = instruments
        self.kind = kind = np.ascontiguousarray(kind, np.int64)
        self.instrument = instrument = np.ascontiguousarray(instrument, np.int64)
        self.number = number = np.ascontiguousarray(number, np.int64)
        self.occurred_at = occurred_at = np.ascontiguousarray(occurred_at, np.int64)
        self.observed_at = observed_at = np.ascontiguousarray(observed_at, np.int64)
        self.values = values = np.ascontiguousarray(values, np.float64)
        self.ids = ids
        self.series = {} if series is None else series
        self.depth = depth
        self.spreads = spreads
        self.columns = Columns(kind, instrument, number, occurred_at, observed_at, values)

    def __len__(self) -> int:
        """Return the number of rows."""
        return len(self.kind)

    @classmethod
    def joined(cls, frames: Iterable[Frame], instruments: tuple[str, ...]) -> Frame:
        """Return consecutive frames of these instruments as one."""
        parts = [cls.of_events([], instruments), *frames]
        columns = zip(*(part.columns for part in parts), strict=True)
        kind, instrument, number, occurred_at, observed_at, values = (np.concatenate(column) for column in columns)
        has_ids = any(part.ids for part in parts)
        ids = tuple(chain.from_iterable(part.ids or ("",) * len(part) for part in parts)) if has_ids else ()
        series = parts[-1].series
        depth = joined_depth([(part.depth, len(part)) for part in parts])
        spreads = joined_spreads([(part.spreads, len(part)) for part in parts])
        return cls(instruments, kind, instrument, number, occurred_at, observed_at, values, ids, series, depth, spreads)

    def cut(self, lo: int, hi: int) -> Frame:
        """Return rows [lo, hi) as a frame."""
        kind, instrument, number, occurred_at, observed_at = (column[lo:hi] for column in self.columns[:-1])
        depth = None if self.depth is None else self.depth[lo:hi]
        spreads = None if self.spreads is None else self.spreads[lo:hi]
        rest = self.values[lo:hi], self.ids[lo:hi], self.series, depth, spreads
        return Frame(self.instruments, kind, instrument, number, occurred_at, observed_at, *rest)

    def rows(self, lo: int = 0, hi: int | None = None) -> Iterator[Row]:
        """Return rows [lo, hi) as Python values."""
        ids = self.ids[lo:hi] or repeat("")
        return zip(*[column[lo:hi].tolist() for column in self.columns], ids, strict=False)

    def row(self, i: int) -> Row:
        """Return the market event at index `i` as a tuple of Python values; see `Row`."""
        kind, k, number, occurred_at, observed_at, values = self.columns
        numbers = kind.item(i), k.item(i), number.item(i), occurred_at.item(i), observed_at.item(i)
        return *numbers, values[i].tolist(), self.ids[i] if self.ids else ""

    def depth_of(self, row: int) -> tuple[float, ...]:
        """Return a quote's order book below the best level, as bid, ask, bid size and ask size per level; or `()`."""
        return () if self.depth is None else tuple(np.frombuffer(self.depth[row]).tolist())

    def spreads_of(self, row: int) -> tuple[float, ...]:
        """Return a bar's spreads at its open, high, low and close; or `()` if it has none."""
        spreads = () if self.spreads is None else tuple(self.spreads[row].tolist())
        return spreads if any(spreads) else ()

    def id(self, row: int) -> str:
        """Return the id of the event in row `row`."""
        if self.ids and self.ids[row]:
            return self.ids[row]
        instrument = self.instruments[self.instrument.item(row)]
        return row_id(instrument, self.kind.item(row), int(self.values.item(row, 5)), self.number.item(row))

    def event(self, row: int, book: str, seq: int) -> Event:
        """Build the bar, trade or quote event at index `row`, as entry number `seq` of the journal of `book`."""
        kind = self.kind.item(row)
        values = self.values[row].tolist()
        key = self.instruments[self.instrument.item(row)]
        occurred_at = self.occurred_at.item(row)
        observed_at = self.observed_at.item(row)
        if kind == BAR:
            return BarClosed(
                id=self.id(row),
                key=key,
                occurred_at=occurred_at,
                observed_at=observed_at,
                book=book,
                seq=seq,
                open=values[0],
                high=values[1],
                low=values[2],
                close=values[3],
                volume=values[4],
                interval_ns=int(values[5]),
                spreads=self.spreads_of(row),
            )
        if kind == TRADE:
            return TradeTicked(
                id=self.id(row),
                key=key,
                occurred_at=occurred_at,
                observed_at=observed_at,
                book=book,
                seq=seq,
                price=values[0],
                size=values[1],
                side=_SIDES[int(values[2])],
            )
        return QuoteTicked(
            id=self.id(row),
            key=key,
            occurred_at=occurred_at,
            observed_at=observed_at,
            book=book,
            seq=seq,
            bid=values[0],
            ask=values[1],
            bid_size=values[2],
            ask_size=values[3],
            depth=self.depth_of(row),
        )

    @classmethod
    def of_events(cls, events: Sequence[Event], instruments: tuple[str, ...]) -> Frame:
        """Return a frame of market events, which must be in journal order and have keys among `instruments`."""
        return EventFrame(events, instruments).cut(0, len(events))


class EventFrame(Frame):
    """A frame that keeps its market events, and reads their ids, numbers and depth only if a caller needs them.

    Those cost more than all other columns together, and the bulk path needs them only for a few rows.
    """

    def __init__(self, events: Sequence[Event], instruments: tuple[str, ...]) -> None:
        """Take market events in journal order, with keys among `instruments`. The sequence must not change later."""
        index = index_of(instruments)
        self._events = events
        self.instruments = instruments
        self.series = {}
        count = len(events)
        self.kind = np.fromiter(map(_KINDS.__getitem__, map(type, events)), np.int64, count)
        self.instrument = np.fromiter([index[event.key] for event in events], np.int64, count)
        self.occurred_at = np.fromiter([event.occurred_at for event in events], np.int64, count)
        self.observed_at = np.fromiter([event.observed_at for event in events], np.int64, count)
        self.values = _values_of(events, self.kind)
        self.spreads = _spreads_of(events, self.kind)

    def __getattr__(self, name: str) -> object:
        """Fill in the remaining columns when the first of them is read. Python calls this only for an unset one."""
        if name not in {"columns", "depth", "ids", "number"}:
            raise AttributeError(name)
        events = self._events
        numbers_and_ids = [_number_and_id(event) for event in events]
        ids = tuple([id for _, id in numbers_and_ids])
        self.ids = ids if any(ids) else ()
        self.number = np.array([number for number, _ in numbers_and_ids], np.int64)
        self.columns = Columns(self.kind, self.instrument, self.number, self.occurred_at, self.observed_at, self.values)
        self.depth = _depths_of(events)
        return getattr(self, name)

    @override
    def row(self, i: int) -> Row:
        event = self._events[i]
        number, id = _number_and_id(event)
        kind = _KINDS[type(event)]
        return kind, self.instrument.item(i), number, event.occurred_at, event.observed_at, self.values[i].tolist(), id

    @override
    def id(self, row: int) -> str:
        return self._events[row].id


def row_of(event: Event, instrument: int) -> Row:
    """Return a market event as a row, given the index of its instrument."""
    if type(event) is TradeTicked:
        values = [float(event.price), float(event.size), _SIGNS[event.side], 0.0, 0.0, 0.0]
    else:
        values = [*map(float, _READ_FIELDS[type(event)](event)), 0.0, 0.0][:WIDTH]
    number, id = _number_and_id(event)
    return _KINDS[type(event)], instrument, number, event.occurred_at, event.observed_at, values, id


def _values_of(events: Sequence[Event], kinds: Ints) -> Floats:
    """Return the values of market events' rows. They are read column by column, which runs no Python code per row."""
    values = np.zeros((len(events), WIDTH))
    for event_type, kind in _KINDS.items():
        is_of_kind = kinds == kind
        count = np.count_nonzero(is_of_kind)
        if count == 0:
            continue

        rows = slice(None) if count == len(events) else is_of_kind
        events_of_kind = events if count == len(events) else list(compress(events, is_of_kind.tolist()))
        for column, field in enumerate(_FIELDS_OF[event_type]):
            items = map(attrgetter(field), events_of_kind)
            numbers = map(_SIGNS.__getitem__, items) if field == "side" else items
            values[rows, column] = np.fromiter(numbers, np.float64, count)
    return values


def _spreads_of(events: Sequence[Event], kinds: Ints) -> Floats | None:
    """Return the spreads of each market event's row, or None if no bar has any."""
    spreads: Floats | None = None
    for row in np.flatnonzero(kinds == BAR).tolist():
        if stated := cast("BarClosed", events[row]).spreads:
            spreads = np.zeros((len(events), BAR_PRICES)) if spreads is None else spreads
            spreads[row] = stated
    return spreads


def _depths_of(events: Sequence[Event]) -> Depths | None:
    """Return the order-book depth of each market event, or None if no event has any."""
    depths: Depths | None = None
    for row, event in enumerate(events):
        if type(event) is QuoteTicked and event.depth:
            depths = np.full(len(events), b"", object) if depths is None else depths
            depths[row] = np.array(event.depth, np.float64).tobytes()
    return depths


def _number_and_id(event: Event) -> tuple[int, str]:
    """Return the source's number of a market event, and its id, which is empty if it is derived from that number."""
    interval_ns = event.interval_ns if type(event) is BarClosed else 0
    source, _, tail = event.id.rpartition("/")
    if source.startswith(event.key) and source == f"{event.key}/{kind_name(_KINDS[type(event)], interval_ns)}":
        is_number = tail.isascii() and tail.isdecimal() and len(tail) <= MAX_NUMBER_DIGITS
        if is_number and (tail[0] != "0" or tail == "0") and int(tail) <= MAX_NUMBER:
            return int(tail), ""
    return event.occurred_at - interval_ns, event.id
