"""`quorum compare RUN RESULT`: shows a run beside a backtest of freqtrade or NautilusTrader."""

from __future__ import annotations

from pathlib import Path

from quorum.cli.printing import print_caveats, print_json, print_table, say
from quorum.display.formats import NOTHING, measured, moment, price, signed
from quorum.research.imported.compare import MEASURES, compare_trades
from quorum.research.imported.trades import Trade

MAX_LISTED = 5


def compare_with_engine(
    run: Path, other: Path, strategy: str, within_s: int | None, instruments: dict[str, str], as_json: bool
) -> None:
    """Print a run's closed trades beside those of another engine. `instruments` maps its names to ours."""
    compared = compare_trades(run, other, strategy, within_s, instruments)
    if as_json:
        print_json(compared)
        return
    matches, engine = compared.matches, compared.engine
    ours, theirs = sum(each.b is None for each in matches), sum(each.a is None for each in matches)
    say(
        f"Trades that match within {compared.within_s:,} s: {len(matches) - ours - theirs:,}."
        f" Only in Quorum: {ours:,}. Only in {engine}: {theirs:,}."
    )
    metrics = zip(MEASURES, compared.metrics, strict=True)
    rows = [(each.label, measured(pair.a, each.unit), measured(pair.b, each.unit)) for each, pair in metrics]
    print_table(("closed trades", "Quorum", engine), rows)
    parts = ", ".join(f"{name} {signed(part)}" for name, part in compared.parts.items())
    say(f"{engine} minus Quorum is {signed(sum(compared.parts.values()))} {compared.currency}: {parts}.")
    if largest := [
        (f"{each.instrument}\n{each.side}\n{signed(each.difference)}\n", _cell(each.a), _cell(each.b))
        for each in sorted(matches, key=lambda each: -abs(each.difference))[:MAX_LISTED]
        if round(each.difference, 2)
    ]:
        print_table(("largest differences", "Quorum", engine), largest)
    print_caveats(compared.caveats)


def _cell(trade: Trade | None) -> str:
    if trade is None:
        return NOTHING
    entry = f"{moment(trade.opened_at)}\n{price(trade.quantity)} at {price(trade.entry_price)}"
    if trade.closed_at is None:
        return f"{entry}\nstill open\n"
    return f"{entry}\n{moment(trade.closed_at)}\n{signed(trade.net)} at {price(trade.exit_price)}\n"
