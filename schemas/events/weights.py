"""The decisions of a rebalance that concern the portfolio as a whole. Its orders are proposed one by one."""

from typing import Annotated

from quorum.schemas.base import Event
from quorum.schemas.fields import PER_INSTRUMENT, DecimalChange, Label, Name, Share


class WeightsWanted(Event, frozen=True, kw_only=True):
    """The portfolio strategy or the voters want new weights. They replace any unfinished rebalance."""

    weights: Annotated[dict[Name, float], PER_INSTRUMENT]
    """The wanted fraction of equity by instrument, negative if short. An unlisted instrument has a weight of 0."""
    held: Annotated[dict[Name, float], PER_INSTRUMENT]
    """The weights of the open positions at that moment."""


class IncreasesProposed(Event, frozen=True, kw_only=True):
    """The strategy wants to open or enlarge these positions together, to reach its weights."""

    quantities: Annotated[dict[Name, DecimalChange], PER_INSTRUMENT]
    """Quantity to buy, by instrument. A negative quantity is sold short."""


class PortfolioScaled(Event, frozen=True, kw_only=True):
    """The risk checks have scaled a portfolio's wanted weights to fit the limits.

    `cause` is the event that asked for them.
    """

    scale: Share
    """Factor by which all weights are multiplied. 1 means that nothing was reduced."""
    limit: Label = ""
    """Name of the limit that determines the factor; empty if everything fits."""
