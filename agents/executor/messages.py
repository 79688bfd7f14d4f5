"""The inputs of the executor, and the commands that it gives. Each command is one call of the port `Venue`."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.venue import Placement


class Place(Struct, frozen=True):
    """Send one order, or both legs of an OCO order."""

    placements: tuple[Placement, ...]


class Cancel(Struct, frozen=True):
    """Ask the venue to cancel an order."""

    placement: Placement
    venue_order: str


class Find(Struct, frozen=True):
    """Look an order up by its client id."""

    placement: Placement


class ReadQuote(Struct, frozen=True):
    """Read the best bid and ask."""

    instrument: str


class ReadOrders(Struct, frozen=True):
    """List the open orders."""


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


Command = Place | Cancel | Find | ReadQuote | ReadOrders | ReadTrades | ReadFunding | ReadHoldings


class Tick(Struct, frozen=True):
    """The time, in ns. The driver is ready for the next command."""

    now: int


class Failure(Struct, frozen=True):
    """The outcome of a command is unknown."""


class Answer(Struct, frozen=True):
    """The end of the last command. `result` is what the port returned, or a Failure."""

    now: int
    command: Command
    result: Any


Request = OrderRequested | CancelRequested
Input = Request | Tick | Answer
