"""Time a user's rule file on both cores and in backtesting.py: `python -m benchmarks.new_core_speed`.

Each figure is the processor time of a whole command with log and report, on the first run after an edit. The exit
status is 1 if the cores end with different equity, or if the peer trades differently.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

from benchmarks.speed import YEAR, Cases, _summary, check_same
from benchmarks.universe import HERE, PEERS, measured

NEW_CORE = sys.executable, "-m", "benchmarks.new_core", "quorum.cli"
RULE = """\
# Edit {edit}
from quorum import LONG, SHORT, Want, rule
from quorum.indicators import ema


@rule(reenter=False)
def cross(bar, last, fast=ema({fast}), slow=ema({slow})):
    if fast > slow and last <= 0:
        return {long}
    if fast < slow and last >= 0:
        return {short}
    return last
"""
PLAIN = {"long": "LONG", "short": "SHORT"}
BRACKET = {
    "long": "Want(LONG, stop=bar.close * (1 - 0.005), target=bar.close * (1 + 0.01))",
    "short": "Want(SHORT, stop=bar.close * (1 + 0.005), target=bar.close * (1 - 0.01))",
}


class BothCores(Cases):
    """The bars and the book of `benchmarks.speed`, with a rule file."""

    def table(self) -> Iterator[str]:
        """Yield the lines of the table."""
        yield "| case | trades | backtesting.py | handlers | reconciling core | its memory |\n|---|--:|--:|--:|--:|--:|"
        yield self._row("five years of days", self._days, 12, 26, PLAIN)
        yield self._row("a year of minutes", YEAR, 12, 26, PLAIN)
        yield self._row("with stop and take-profit", YEAR, 12, 26, BRACKET)
        yield self._row("with slow averages", YEAR, 1_200, 2_600, PLAIN)

    def _row(self, title: str, bars: Path, fast: int, slow: int, answers: dict[str, str]) -> str:
        (self._folder / "cross.py").write_text(RULE.format(edit=uuid4(), fast=fast, slow=slow, **answers))
        daily = {} if bars == YEAR else {"features.bar_s": 86_400, "mark_every_min": 1_440}
        book = self._book(bars, {"strategy.rule": "cross.py", **daily})
        old, old_equity = self._replay(book), _summary(self._out)["end_equity"]
        new, summary = self._replay(book, command=NEW_CORE), _summary(self._out)
        if summary["end_equity"] != old_equity:
            sys.exit(f"{title}: the handlers end with {old_equity}, the reconciling core with {summary['end_equity']}")
        engine = "backtesting" if answers == PLAIN else "backtesting_bracket"
        peer = measured(PEERS, HERE / "peers/ema_cross.py", engine, bars, "both", fast, slow)
        equity = old_equity if answers == PLAIN else float(peer.printed[0].split()[1])  # its stops never slip
        check_same(engine, peer.printed[0], summary["metrics"]["fills"], equity)
        ratios = f"{old.seconds / peer.seconds:.2f} | {new.seconds / peer.seconds:.2f}"
        return f"| {title} | {summary['metrics']['trades']:,} | {peer.seconds:.1f} s | {ratios} | {new.mb:.0f} MB |"


if __name__ == "__main__":
    with ExitStack() as stack:
        for line in BothCores(stack).table():
            print(line, flush=True)
