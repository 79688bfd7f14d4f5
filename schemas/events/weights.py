"""The decisions of a rebalance that concern the portfolio as a whole. Its orders are proposed one by one."""

from __future__ import annotations

from typing import Annotated

from quorum.schemas.base import Event
from quorum.schemas.fields import PER_INSTRUMENT, DecimalChange, Label, Name, Share


class WeightsWanted(Event, frozen=True, kw_only=True):
    """The book's `@portfolio` or its voters want new weights. They replace whatever is left to do of the last ones."""

    weights: Annotated[dict[Name, float], PER_INSTRUMENT]
    """Shares of equity by instrument, negative if short. An instrument that is not listed is not wanted."""
    held: Annotated[dict[Name, float], PER_INSTRUMENT]
    """The weights of the open positions at that moment."""


class IncreasesProposed(Event, frozen=True, kw_only=True):
    """The strategy wants to open or enlarge these positions together, to reach its weights."""

    quantities: Annotated[dict[Name, DecimalChange], PER_INSTRUMENT]
    """What to buy, or to sell short if negative, by instrument."""


class PortfolioScaled(Event, frozen=True, kw_only=True):
    """Risk has judged the weights that are its `cause`. All are multiplied by `scale`."""

    scale: Share
    limit: Label = ""
    """The limit that sets the scale; empty if everything fits."""
