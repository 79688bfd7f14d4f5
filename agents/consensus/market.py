"""Compares an instrument's returns with those of its market."""

from itertools import islice
from math import fsum

from quorum.agents.consensus.chart import RETURN_BARS, candles_of
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.schemas.base import base_of
from quorum.schemas.events.parts import ReturnsPart
from quorum.schemas.events.verdicts import PricePart

BENCHMARKS = ("SPY", "VOO", "IVV", "VTI", "BTC")
FEWEST_PEERS = 4
MOST_PEERS = 30


def _benchmarks(desk: Desk) -> dict[str, str]:
    """Return the first instrument that can stand for the market, by calendar."""
    return {each.calendar: each.id for each in reversed(desk.book.instruments) if base_of(each.id) in BENCHMARKS}


def returns_of(desk: Desk, instrument: InstrumentState, price: PricePart) -> ReturnsPart | None:
    """Return an instrument's recent returns beside those of its benchmark, for a prompt.

    Return None if the instrument is the benchmark, or if neither a benchmark nor enough peers have current prices.
    """
    benchmark = desk.book.analysts.market or desk.derived(_benchmarks).get(instrument.spec.calendar, "")
    if benchmark == instrument.name:
        return None
    own = _returns(desk, instrument)
    if not own:
        return None

    # Without a benchmark, the book's other instruments with the same calendar stand for the market.
    members = (
        each for each in desk.instrument_list if each.calendar is instrument.calendar and each.spec.is_member(desk.now)
    )
    peers = (each for each in members if each is not instrument and each.spec.traded)
    others = [desk.instruments[benchmark]] if benchmark else peers

    since_s = candles_of(desk, instrument, desk.bar_s).closed[-1].start
    returns = (_returns(desk, each, since_s) for each in others)
    rows = [*islice(filter(None, returns), MOST_PEERS)]
    if len(rows) < (1 if benchmark else FEWEST_PEERS):
        return None

    # Only the spans that all of them have are compared.
    means = tuple([fsum(column) / len(rows) for column in zip(*rows, strict=False)][: len(own)])
    return ReturnsPart(
        cites=price.cites,
        observed_at=price.observed_at,
        market=benchmark,
        peers=0 if benchmark else len(rows),
        bars=RETURN_BARS[: len(means)],
        own=tuple(own[: len(means)]),
        of_market=means,
    )


def _returns(desk: Desk, instrument: InstrumentState, since_s: int = 0) -> list[float]:
    """Return the returns over those of `RETURN_BARS` that are known; none if no bar has ended after `since_s`."""
    bars = candles_of(desk, instrument, desk.bar_s).closed
    starts = [bars[-1 - n].close for n in RETURN_BARS if n < len(bars)]
    if not starts or min(starts) <= 0.0 or bars[-1].end <= since_s:
        return []
    return [bars[-1].close / start - 1.0 for start in starts]
