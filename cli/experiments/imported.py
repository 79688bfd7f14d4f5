"""`quorum compare-trades`: shows a run beside a backtest of freqtrade or NautilusTrader."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.output import print_json

if TYPE_CHECKING:
    from rich.table import Table

    from quorum.experiments.imported.compare import TradesCompared
    from quorum.experiments.imported.trades import Trade

MAX_LISTED = 5
EXAMPLES = """\b
The latest backtest of freqtrade, or a certain one:
  quorum compare-trades runs/btc user_data/backtest_results
  quorum compare-trades runs/btc result.zip --strategy Cross

\b
NautilusTrader, after engine.trader.generate_fills_report().to_csv("fills.csv"):
  quorum compare-trades runs/btc fills.csv --instrument XBTUSDT=BTC/USDT@binance
"""


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("compare-trades", epilog=EXAMPLES)(compare_trades)


def compare_trades(
    run: Annotated[Path, typer.Argument(help="Folder of a run.")],
    other: Annotated[
        Path, typer.Argument(help="freqtrade's result (zip, JSON, folder) or NautilusTrader's fills (CSV).")
    ],
    strategy: Annotated[str, typer.Option(help="Which strategy, if freqtrade's result has several.")] = "",
    within_s: Annotated[
        int | None, typer.Option(min=0, help="Seconds by which matching entries may differ. Default: two bars.")
    ] = None,
    instrument: Annotated[
        list[str] | None, typer.Option(metavar="THEIRS=OURS", help="An instrument whose symbols differ; repeatable.")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON, with every trade.")] = False,
) -> None:
    """Compare a run with a freqtrade or NautilusTrader backtest.

    Measures the closed trades of both with the same formulas, matches them by instrument, side and entry time, and
    splits the difference in profit into prices, size, fees and unmatched trades.
    """
    from quorum.experiments.imported import compare

    names = {theirs: ours for theirs, _, ours in (each.partition("=") for each in instrument or ())}
    compared = compare.compare_trades(run, other, strategy, within_s, names)
    if as_json:
        print_json(compared)
    else:
        _print(compared)


def _print(compared: TradesCompared) -> None:
    from quorum.cli.console import Console
    from quorum.experiments.imported.compare import MEASURES
    from quorum.replay.formats import measured, signed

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
    from quorum.replay.formats import NOTHING, moment, price, signed

    if trade is None:
        return NOTHING
    entry = f"{moment(trade.opened_at)}\n{price(trade.quantity)} at {price(trade.entry_price)}"
    if trade.closed_at is None:
        return f"{entry}\nstill open\n"
    return f"{entry}\n{moment(trade.closed_at)}\n{signed(trade.net)} at {price(trade.exit_price)}\n"
