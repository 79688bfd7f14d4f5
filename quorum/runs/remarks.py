"""Chooses what is said beside a result: one line on what was assumed, and the three warnings that weigh most.

The terminal, Python, the report and the web UI all show a `Remarks`, for a run and for a sweep. The rest stays stored.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Self

import msgspec

from quorum.runs.caveat import CONFIRMABLE, Caveat, Reader

MOST_WARNINGS = 3
_BY_WEIGHT = (
    # The figures are not those of the backtest that the user asked for.
    ("partial", "no_trade", "debt", "stopped", "live_session"),
    # They are probably wrong, and the user has run it all the same.
    tuple(CONFIRMABLE),
    # They may rest on hindsight, which can explain any profit.
    ("web_search", "cutoff", "predictions", "lessons", "same_close"),
    # The doubt was measured, and is large.
    ("guessed_bars", "pessimistic", "forced_close", "large_fills", "stuck_exit"),
    # Prices, payments or answers are wrong or missing.
    (
        *("possible_split", "unknown_currency", "no_exchange_rate", "missing_prices", "assumed_delisting"),
        *("corporate_actions", "no_dividends", "no_funding", "series_ended", "model_failed", "no_inputs"),
        "rows_excluded",
    ),
)
"""Codes of caveats, in groups by how much they could change a result. Any other code follows, and then `_ROUTINE`."""
_ROUTINE = ("assumed_fills", "differs_live", "external_targets", "held_texts", "lake", "open_trades", "windows_restart")
"""Codes that say how a result came about, and seldom that its return is wrong."""
_RANKS = {code: rank for rank, codes in enumerate((*_BY_WEIGHT, (), _ROUTINE)) for code in codes}
_USUAL_RANK = len(_BY_WEIGHT)


def by_weight(caveats: Iterable[Caveat]) -> list[Caveat]:
    """Return the distinct caveats, first those that could change the result most."""
    seen = Counter[str]()
    ranked = []
    for caveat in {str(each): each for each in caveats}.values():
        rank = _RANKS.get(caveat.code, _USUAL_RANK)

        # Three liquidations must not hide a missing price, so the second of a kind waits for the other kinds.
        if seen[caveat.code]:
            rank = max(rank, _USUAL_RANK)
        ranked.append(((rank, seen[caveat.code]), caveat))
        seen[caveat.code] += 1
    return [caveat for _, caveat in sorted(ranked, key=lambda each: each[0])]


def warnings_of(caveats: Iterable[Caveat], reader: Reader, uncoded: Iterable[str] = ()) -> list[str]:
    """Return the sentences of caveats by weight. The `uncoded` sentences of a sweep rank just above routine ones."""
    ordered = by_weight(caveats)
    weighty = [each.sentence(reader) for each in ordered if each.code not in _ROUTINE]
    routine = [each.sentence(reader) for each in ordered if each.code in _ROUTINE]
    return [*dict.fromkeys((*weighty, *uncoded, *routine))]


class Remarks(msgspec.Struct, frozen=True):
    """What to know before quoting a figure. Text in backticks is a command or a setting."""

    caveats: list[str]
    """The warnings to show."""
    other_caveats: list[str]
    assumed: str
    """The line on what Quorum has chosen in the user's place, and on what it did against look-ahead; may be empty."""
    assumptions: list[str]
    """The details: how fills were simulated, what was assumed about each instrument, and the like."""

    @classmethod
    def of(cls, assumed: str, warnings: Sequence[str], details: Iterable[str] = ()) -> Self:
        """Divide warnings, which are sorted by weight, into those to show and the rest."""
        return cls([*warnings[:MOST_WARNINGS]], [*warnings[MOST_WARNINGS:]], assumed, [*filter(None, details)])

    def closing_line(self, way_to_rest: str) -> str:
        """Return what was assumed, and that `way_to_rest` shows what is left out. It is empty if there is neither."""
        counts = {"warning": len(self.other_caveats), "note": len(self.assumptions)}
        rest = " and ".join(f"{count} more {noun}{'s' * (count > 1)}" for noun, count in counts.items() if count)
        pointer = f"`{way_to_rest}` shows {rest}." if rest else ""
        return f"{self.assumed} {pointer}".strip()

    def shown(self, way_to_rest: str) -> list[str]:
        """Return the lines to print beside a result, which are at most four."""
        return [*filter(None, (*self.caveats, self.closing_line(way_to_rest)))]

    def in_full(self) -> tuple[str, ...]:
        """Return every sentence: the warnings by weight, what was assumed, and the details."""
        return tuple(filter(None, (*self.caveats, *self.other_caveats, self.assumed, *self.assumptions)))
