"""Judges the fills that were large for their bar's volume, which a book without `venue.max_volume_pct` gets whole.

They refuse a run only if its user has chosen the cash, and the unit of the volume is known. Otherwise the return is
that of a smaller account, or the volume is no volume, and the caveat says what the market would have carried.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from quorum.reports.measures.trading_watch import TradingWatch
from quorum.runs.caveat import MANY_TIMES, Caveat, Remedy, first_values
from quorum.runs.excess_volume import excess_factor
from quorum.schemas.book.book import Book, Instrument

RARE_SHARE = 0.05
"""Share of the fills up to which large ones do not shape a result. Real minute bars always have a few thin ones."""
_BEYOND = "{instrument}: {count:,} of {fills:,} fills were over {times} times their bar's volume"
_CARRIED = "The market would have carried a `cash` of about {capacity:,.10g}"
_IN_PARTS = Remedy("start with less, or set {setting} to fill in parts", "venue.max_volume_pct")


def is_refused_for_volume(book: Book, instrument: Instrument, beyond_volume: int, fills: int) -> bool:
    """Return whether an instrument's fills of many times their bar's volume show that the run's figures are wrong."""
    return beyond_volume > RARE_SHARE * fills and "volume" not in instrument.assumed and book.is_stated("cash")


def of_volume(book: Book, watch: TradingWatch, facts: Mapping[str, Any]) -> Iterator[Caveat]:
    """Yield a refusal or a caveat if fills were large for their bars. `facts` has the counts of the exchange."""
    beyond: Mapping[str, int] = facts.get("beyond_volume", {})
    fills = {name: history.fills for name, history in watch.holdings.items()}
    if not beyond and facts.get("outsized", 0) <= RARE_SHARE * sum(fills.values()):
        return

    instruments = {each.id: each for each in book.instruments}
    often = [name for name, count in sorted(beyond.items()) if count > RARE_SHARE * fills[name]]
    refused = [name for name in often if is_refused_for_volume(book, instruments[name], beyond[name], fills[name])]
    values: dict[str, object]
    if often:
        name = (refused or often)[0]
        finding = _BEYOND
        values = {"instrument": name, "count": beyond[name], "fills": fills[name], "times": MANY_TIMES}
    else:
        at, name = min((own["outsized"], name) for name, own in facts["first_at"].items() if "outsized" in own)
        finding = "Fills of more than a tenth of their bar's volume: {count:,} (first in {instrument} on {day})"
        values = {"count": facts["outsized"], **first_values(name, at)}

    if step := max((_usual_step(counts, fills[x]) for x, counts in facts.get("excess_steps", {}).items()), default=0):
        finding += f". {_CARRIED}"
        capacity = float(book.cash) / excess_factor(step)
        values["capacity"] = float(f"{capacity:.2g}")

    remedy = _IN_PARTS
    if often and "volume" in instruments[name].assumed:
        remedy = Remedy(
            f"That assumes a volume in {instruments[name].volume}; if it counts ticks, set {{setting}}",
            "instruments.volume",
            "ticks",
        )
    yield Caveat.of("volume" if refused else "large_fills", finding, remedy, **values)


def _usual_step(counts: Sequence[Sequence[int]], fills: int) -> int:
    """Return the `excess_step` that only rare fills exceed, given the pairs of a step and its number of fills."""
    larger = 0
    for step, count in sorted(map(tuple, counts), reverse=True):
        larger += count
        if larger > RARE_SHARE * fills:
            return step
    return 0
