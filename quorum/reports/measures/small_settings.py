"""Judges stops, take-profits and costs so small that they may be fractions, written where percent or bps belong.

A small number alone is no evidence. A level is compared with how far the bars move, a cost with the book's other costs,
and both with the other values that a sweep tries.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import isclose

import numpy as np

from quorum.runs.caveat import Caveat
from quorum.runs.rundir import Prices
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import Scalar
from quorum.schemas.book.venue import VenueSettings

PLAIN_PCT = 0.3
"""A level this wide is no fraction: few would set a stop of 30 %."""
NOISE_SHARE = 0.25
"""Share of a bar's usual move inside which nearly every bar touches a level, so that only guessed paths decide."""
MOVES_PER_RANGE = 2
"""The usual range of a bar is about twice its usual move, for stocks, currencies and coins."""
SMALL_BPS = 0.1
"""A tenth of a pip, which a currency can cost. It may also be meant as 0.1 %."""
ABSURD_BPS = 0.01
"""A millionth of the notional, which no market charges."""
_COST_NAMES = "taker_bps", "maker_bps", "slippage_bps", "spread_bps"
_LEVEL_SETTINGS = {"stop": "exits.stop_pct", "take-profit": "exits.take_profit_pct"}


def of_settings(book: Book, prices: Prices) -> Iterator[Caveat]:
    """Yield the findings that a book's settings show without a run."""
    yield from of_costs(book)
    yield from of_levels(book, prices, {"stop": book.exits.stop_pct, "take-profit": book.exits.take_profit_pct})


def of_costs(book: Book) -> Iterator[Caveat]:
    """Yield a finding for each cost that is next to nothing, unless another that the user wrote shows the unit."""
    venue = book.venue
    costs = {f"venue.{name}": getattr(venue, name) for name in _COST_NAMES}
    for place, fees in venue.fees.items():
        own = (name for name in _COST_NAMES if getattr(fees, name, None) not in (None, getattr(venue, name)))
        costs |= {f"venue.fees.{place}.{name}": getattr(fees, name) for name in own}
    if any(bps > SMALL_BPS and not _is_default(setting, bps) for setting, bps in costs.items()):
        return
    for setting, bps in costs.items():
        if 0 < bps <= SMALL_BPS:
            yield Caveat.of(
                "units" if bps <= ABSURD_BPS else "as_written",
                "{setting} is {bps:g}, which is next to nothing",
                "the unit is basis points, so for 0.1 percent write 10",
                setting=setting,
                bps=bps,
            )


def _is_default(setting: str, bps: float) -> bool:
    name = setting.rpartition(".")[2]
    return bool(bps == getattr(VenueSettings(), name))


def of_levels(book: Book, prices: Prices, widest_pct: Mapping[str, float | None]) -> Iterator[Caveat]:
    """Yield a finding if even the widest stop, or take-profit, was small and lay inside the usual range of a bar."""
    small = {name: pct for name, pct in widest_pct.items() if pct and pct < PLAIN_PCT}
    move_pct = usual_move_pct(book, prices) if small else 0.0
    for name, distance_pct in small.items():
        if distance_pct < MOVES_PER_RANGE * move_pct:
            yield Caveat.of(
                "units" if distance_pct < NOISE_SHARE * move_pct else "as_written",
                "Every {level} began within {widest_pct:.2g} % of its entry, and a usual bar moves {move_pct:.2g} %",
                "the unit of stop_pct, trail_pct and take_profit_pct is percent, so for 3 % write 3",
                level=name,
                setting=_LEVEL_SETTINGS[name],
                widest_pct=distance_pct,
                move_pct=round(move_pct, 6),
            )


def usual_move_pct(book: Book, prices: Prices) -> float:
    """Return the median move from one close to the next of a book's traded instruments, or 0 if they never move.

    Unlike a range, tables of closes have it too.
    """
    medians = []
    for times, closes in (prices[each.id] for each in book.instruments if each.traded and each.id in prices):
        before = np.abs(closes[:-1])
        changes = np.abs(np.diff(closes))
        has_moved = (changes > 0) & (before > 0)
        if has_moved.any():
            # Prices are sampled at the marks. Moves grow with the square root of time.
            spacing_s = max(float(np.median(np.diff(times))) / NS_PER_S, 1.0)
            move = np.median(changes[has_moved] / before[has_moved])
            medians.append(100 * move * np.sqrt(book.features.bar_s / spacing_s))
    return float(np.median(medians)) if medians else 0.0


def is_unit_shown(caveat: Caveat, row: Mapping[str, Scalar], varied: Mapping[str, Sequence[Scalar]]) -> bool:
    """Return whether a finding is about a value of a sweep's row whose other values show that the user knows the unit.

    The value may also reach the setting through a parameter of the strategy.
    """
    small = caveat.values.get("bps") or caveat.values.get("widest_pct")
    if caveat.code not in ("units", "as_written") or not small:
        return False
    own = (
        place
        for place, value in row.items()
        if place == caveat.values["setting"] or any(isclose(each, small) for each in _numbers([value]))
    )
    largest = max((value for place in own for value in _numbers(varied.get(place, ()))), default=0)
    return largest > SMALL_BPS if "bps" in caveat.values else largest >= PLAIN_PCT


def _numbers(values: Iterable[Scalar]) -> list[float]:
    return [value for value in values if not isinstance(value, str)]
