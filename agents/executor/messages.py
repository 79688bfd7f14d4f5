"""The inputs of the executor, and the commands that it gives. Each command is one call of the port `Venue`."""

from typing import Any

from msgspec import Struct

from quorum.schemas.codec import decode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import CancelRequested, OrderRequested, ReleaseRequested
from quorum.schemas.events.placements import RequestCopied
from quorum.schemas.venue import Placement, TradeReport


class Place(Struct, frozen=True):
    """Send one order, or both halves of an OCO order."""

    placements: tuple[Placement, ...]


class Cancel(Struct, frozen=True):
    """Ask the venue to cancel an order."""

    placement: Placement
    venue_order: str


class Amend(Struct, frozen=True):
    """Ask the venue to give a resting stop the quantity and the trigger of `placement`."""

    placement: Placement


class Find(Struct, frozen=True):
    """Look an order up by its client id."""

    placement: Placement


class Identify(Struct, frozen=True):
    """Ask the venue for the client order id of an order that has traded, given the venue's own id for it."""

    instrument: str
    venue_order: str


class ReadMarkets(Struct, frozen=True):
    """Read the trading filters of all instruments."""


class ReadQuote(Struct, frozen=True):
    """Read the best bid and ask."""

    instrument: str


class ReadOrders(Struct, frozen=True):
    """List the open orders."""

    instrument: str


class ReadTrades(Struct, frozen=True):
    """List the account's trades."""

    instrument: str
    since: int


class ReadFunding(Struct, frozen=True):
    """List the account's funding payments."""

    instrument: str
    since: int


class ReadHoldings(Struct, frozen=True):
    """Read balances and positions."""


Change = Place | Cancel | Amend
Command = Change | Find | Identify | ReadMarkets | ReadQuote | ReadOrders | ReadTrades | ReadFunding | ReadHoldings


def instrument_of(command: Command) -> str:
    """Return the instrument that a command is about, or an empty string if it is about the account."""
    # A command about an order has the instrument in its placement. Any other has it itself, if at all.
    subject = command.placements[0] if isinstance(command, Place) else getattr(command, "placement", command)
    return getattr(subject, "instrument", "")


class Tick(Struct, frozen=True):
    """An input that tells the executor the time, in ns, and that its next call to the venue can be made."""

    now: int
    pushed: tuple[str, ...] = ()
    """Instruments in which the venue has announced a trade since the last tick."""


class BookPause(Struct, frozen=True):
    """Tells the executor directly when an operator paused the book, so that it obeys even if the desk is down."""

    at: int


class Kill(Struct, frozen=True):
    """Tells the executor directly when the kill switch was pulled, so that it obeys even if the desk is down."""

    at: int


class VenueFailure(Struct, frozen=True):
    """The result of a venue call that failed, as by a timeout. The venue may or may not have carried it out."""

    unreadable: str = ""
    """The venue's answer, if the adapter did not understand it."""
    trades: tuple[TradeReport, ...] = ()
    """The trades that it could read in that answer."""
    is_throttled: bool = False


class VenueAnswer(Struct, frozen=True):
    """The result of the executor's last call to the venue: what the adapter returned, or a `VenueFailure`."""

    now: int
    command: Command
    result: Any


Request = OrderRequested | CancelRequested | ReleaseRequested | CorporateActionApplied
Halt = BookPause | Kill
Input = Request | Halt | Tick | VenueAnswer


def original_of(copy: RequestCopied) -> Request | None:
    """Decode the order request inside a `RequestCopied` event. Return None if it is invalid or its ids do not match."""
    try:
        request = decode(copy.request)
    except RefusedError:
        return None
    return request if isinstance(request, Request) and (request.id, request.book) == (copy.cause, copy.book) else None
