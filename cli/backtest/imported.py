"""`quorum compare RUN RESULT`: shows a run beside a backtest of freqtrade or NautilusTrader."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from quorum.output import print_json

if TYPE_CHECKING:
    from rich.table import Table

    from quorum.research.imported.compare import TradesCompared
    from quorum.research.imported.trades import Trade

MAX_LISTED = 5


def compare_with_engine(
    run: Path, other: Path, strategy: str, within_s: int | None, instruments: list[str], as_json: bool
) -> None:
    """Print a run's closed trades beside those of another engine. `instruments` are written THEIRS=OURS."""
    from quorum.research.imported import compare

    names = {theirs: ours for theirs, _, ours in (each.partition("=") for each in instruments)}
    compared = compare.compare_trades(run, other, strategy, within_s, names)
    if as_json:
        print_json(compared)
    else:
        _print(compared)


def _print(compared: TradesCompared) -> None:
    from quorum.console import Console
    from quorum.formats import measured, signed
    from quorum.research.imported.compare import MEASURES

    console, matches, engine = Console(highlight=False), compared.matches, compared.engine
    ours, theirs = sum(each.b is None for each in matches), sum(each.a is None for each in matches)
    console.print(
        f"Trades that match within {compared.within_s:,} s: {len(matches) - ours - theirs:,}."
        f" Only in Quorum: {ours:,}. Only in {engine}: {theirs:,}.",
        soft_wrap=True,
    )
    metrics = _table("closed trades", "Quorum", engine)
    for metric, pair in zip(MEASURES, compared.metrics, strict=True):
        metrics.add_row(metric.label, measured(pair.a, metric.unit), measured(pair.b, metric.unit))
    console.print(metrics)
    parts = ", ".join(f"{name} {signed(amount)}" for name, amount in compared.parts.items())
    total = f"{signed(sum(compared.parts.values()))} {compared.currency}"
    console.print(f"{engine} minus Quorum is {total}: {parts}.", soft_wrap=True)
    trades = _table("largest differences", "Quorum", engine)
    for each in sorted(matches, key=lambda each: -abs(each.difference))[:MAX_LISTED]:
        if round(each.difference, 2):
            trades.add_row(f"{each.instrument}\n{each.side}\n{signed(each.difference)}\n", _cell(each.a), _cell(each.b))
    if trades.rows:
        console.print(trades)
    for caveat in compared.caveats:
        console.print(caveat, style="bold yellow", soft_wrap=True)


def _table(title: str, *engines: str) -> Table:
    from rich.box import SIMPLE
    from rich.table import Column, Table

    return Table(title, *(Column(name, justify="right") for name in engines), box=SIMPLE)


def _cell(trade: Trade | None) -> str:
    from quorum.formats import NOTHING, moment, price, signed

    if trade is None:
        return NOTHING
    entry = f"{moment(trade.opened_at)}\n{price(trade.quantity)} at {price(trade.entry_price)}"
    if trade.closed_at is None:
        return f"{entry}\nstill open\n"
    return f"{entry}\n{moment(trade.closed_at)}\n{signed(trade.net)} at {price(trade.exit_price)}\n"
