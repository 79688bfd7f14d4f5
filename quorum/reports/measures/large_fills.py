"""Judges the fills that were large for their bar's volume, which a book without `venue.max_volume_pct` gets whole."""

from collections.abc import Iterator, Mapping
from typing import Any

from quorum.reports.measures.trading_watch import TradingWatch
from quorum.runs.caveat import MANY_TIMES, Caveat, Remedy, first_values

RARE_SHARE = 0.05
"""Share of the fills up to which large ones do not shape a result. Real minute bars always have a few thin ones."""
_IN_PARTS = Remedy("set {setting} to fill them in parts", "venue.max_volume_pct")


def of_volume(watch: TradingWatch, facts: Mapping[str, Any]) -> Iterator[Caveat]:
    """Yield a refusal if an instrument often traded many times its volume, or else a caveat on large fills.

    `facts` has the counts of the simulated exchange.
    """
    beyond: Mapping[str, int] = facts.get("beyond_volume", {})
    for name, count in sorted(beyond.items()):
        if count > RARE_SHARE * watch.holdings[name].fills:
            yield Caveat.of(
                "volume",
                "{instrument}: {count:,} of {fills:,} fills were over {times} times their bar's volume, which no market"
                " would have given at that price",
                _IN_PARTS,
                instrument=name,
                count=count,
                fills=watch.holdings[name].fills,
                times=MANY_TIMES,
            )
            return

    outsized = facts.get("outsized", 0)
    if beyond or outsized > RARE_SHARE * sum(each.fills for each in watch.holdings.values()):
        at, name = min((own["outsized"], name) for name, own in facts["first_at"].items() if "outsized" in own)
        yield Caveat.of(
            "large_fills",
            "Fills of more than a tenth of their bar's volume: {count:,} (first in {instrument} on {day}). Such orders"
            " would move the price",
            _IN_PARTS,
            count=outsized,
            **first_values(name, at),
        )
