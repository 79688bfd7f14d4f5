"""The interface to a trading account.

Adapters only translate requests and responses. They store no orders, never place an order again by themselves, and make
no decisions.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import wraps
from inspect import isfunction
from threading import Event, Semaphore
from typing import Any, Protocol

import msgspec

from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import UnreadableError
from quorum.schemas.venue import (
    Access,
    FundingReport,
    Holdings,
    Market,
    OrderReport,
    Placement,
    Quote,
    Refusal,
    TradeReport,
)

MAX_ANSWER_CHARS = 2_000
PATIENCE_S = 1.0
"""Seconds after which a request counts as hanging.

A request to place a stop is then abandoned, so that the stop can be looked up and, if needed, sent again.
"""


class IncompleteError(UnreadableError):
    """A list of trades has a row that is not understood. `trades` are the other rows."""

    def __init__(self, reason: str, trades: Sequence[TradeReport]) -> None:
        super().__init__(reason)
        self.trades = trades


class Venue(Protocol):
    """An account, opened for some of a book's instruments. One thread calls it, and every call has a timeout.

    Any method raises VenueError if the outcome is unknown. The next call reconnects if it must.
    """

    instruments: Sequence[Instrument]
    """The instruments that it was opened for, as the book describes them."""

    def access(self) -> Access:
        """Return the API key's permissions, the skew of the venue's clock, and any problems with the account."""

    def markets(self) -> list[Market]:
        """Read the current trading filters of each instrument, leaving out those that the venue does not list."""

    def prepare(self, instrument: Instrument) -> None:
        """Set the leverage and margin mode that the book names. By default, the venue offers no choice."""
        return

    def quote(self, instrument: str) -> Quote:
        """Return the latest price, however old, with its time if the venue gives one."""

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        """Send one order or, if the market `has_oco`, a stop and a take-profit that cancel each other.

        Return a report for each order, or a `Refusal` if nothing was placed. Raises VenueError if the outcome is
        unknown.
        """

    def cancel(self, placement: Placement, venue_order: str) -> None:
        """Ask the venue to cancel an order, even one that has already ended. Call `find` to learn the outcome."""

    def amend(self, placement: Placement) -> None:
        """Ask the venue to change a working stop's quantity and trigger price, if the market `amends_stops`.

        Call `find` to learn the outcome.
        """
        return

    def listen(self, turn: Semaphore, stopping: Event) -> None:
        """Listen to the account's WebSocket, if any, until `stopping` is set; `pushed` returns what was heard.

        This runs in a second thread. `turn` is the lock that the caller of any other method holds.
        """
        return

    def pushed(self) -> tuple[str, ...]:
        """Return the instruments in which `listen` has heard of a trade since the last call. Never waits."""
        return ()

    def find(self, placement: Placement) -> OrderReport | None:
        """Look an order up by its client id, open or ended. None means that the venue answered and does not know it."""

    def client_id(self, instrument: str, venue_order: str) -> str:
        """Return the client id of an order that has traded, or an empty string if the venue does not tell."""

    def open_orders(self, instrument: str) -> list[OrderReport]:
        """Return all open orders in an instrument, including stops and other people's."""

    def trades(self, instrument: str, since: int) -> list[TradeReport]:
        """Return the account's trades in an instrument since `since`, in ns, reading as many pages as needed.

        Raises IncompleteError, which carries the other trades, if a row cannot be understood.
        """

    def funding(self, instrument: str, since: int) -> list[FundingReport]:
        """Return an instrument's funding payments since `since`, in ns. By default, there are none."""
        return []

    def holdings(self) -> Holdings:
        """Return balances and positions. A delisted instrument is no reason to fail."""

    def close(self) -> None:
        """Close the connection. Resting orders stay. By default, no connection is kept."""
        return


def read_trades[T](rows: Iterable[T], read: Callable[[T], TradeReport | None]) -> list[TradeReport]:
    """Return the trades among rows, each once, oldest first. Raise IncompleteError if a row is unreadable."""
    found = {}
    reason = ""
    for row in rows:
        try:
            if trade := read(row):
                found[trade.id] = trade
        except UnreadableError as error:
            reason = reason or str(error)
    trades = sorted(found.values(), key=lambda trade: (trade.at, len(trade.id), trade.id))
    if reason:
        raise IncompleteError(reason, trades)
    return trades


def reads_strictly[T](adapter: type[T]) -> type[T]:
    """Make an adapter raise UnreadableError with its `last_answer` if a parser fails or a field has the wrong type."""

    def checked(method: Callable[..., object]) -> Callable[..., object]:
        @wraps(method)
        def call(venue: Any, *arguments: object, **named: object) -> object:  # noqa: ANN401
            try:
                result = method(venue, *arguments, **named)
                for each in result if isinstance(result, list) else [result]:
                    if isinstance(each, msgspec.Struct):
                        msgspec.convert(msgspec.structs.asdict(each), type(each))
            except (
                LookupError,
                TypeError,
                ValueError,
                ArithmeticError,
                AttributeError,
                msgspec.ValidationError,
            ) as error:
                text = f"an answer is not understood ({error!r}): {venue.last_answer}"
                raise UnreadableError(text[:MAX_ANSWER_CHARS]) from None
            return result

        return call

    for name, method in list(vars(adapter).items()):
        if isfunction(method) and not name.startswith("_"):
            setattr(adapter, name, checked(method))
    return adapter
