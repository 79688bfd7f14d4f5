"""`quorum demo`: generates a synthetic market with news, replays a book on it and writes the report."""

from __future__ import annotations

import math
import os
import shlex
import sys
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.printing import print_columns, say
from quorum.collector import freeze, gc_paused
from quorum.schemas.errors import QuorumError

OUT = Path("out") / "demo"
INSTRUMENT = "BTC/USD@synthetic"
NEWS_PER_DAY = 4
"""Half the usual number if bars are long, because reading texts then takes most of the time."""


def demo(
    out: Annotated[Path, typer.Option(help="Folder for archive, book and run; overwritten.")] = OUT,
    days: Annotated[int, typer.Option(help="Days of market data.")] = 77,
    bar_min: Annotated[int, typer.Option(help="Length of a bar, in minutes.")] = 240,
    seed: Annotated[int, typer.Option(help="Random seed; the same seed gives the same market.")] = 1,
    mode: Annotated[str, typer.Option(help="consensus, override or advisory.")] = "consensus",
    flash_crash: Annotated[bool, typer.Option("--flash-crash", help="Add a fall of 12 % within four minutes.")] = False,
    fake_news: Annotated[
        bool, typer.Option("--fake-news", help="Add a flood of posts that prices contradict.")
    ] = False,
) -> None:
    """Trade a synthetic market with news, and write a report.

    Three offline voters and a trading rule decide. All prices, publishers and headlines are invented. Needs no network
    and no API key.

    Example: quorum demo --fake-news --flash-crash

    Example: quorum demo --days 7 --bar-min 1
    """
    with gc_paused():
        from quorum.cli.backtest.running import run_replay
        from quorum.replay.settings import Settings
        from quorum.replay.synthetic import Scenario, write_archive
        from quorum.storage.book.files import load_book
        from quorum.storage.book.starter import write_book

        scenario = Scenario((INSTRUMENT,), days, seed, flash_crash=flash_crash, fake_news=fake_news, bar_min=bar_min)
        if bar_min > 1:
            scenario = scenario._replace(news_per_day=NEWS_PER_DAY)
        book = out / "book.yaml"
        try:
            scenario.check()
        except ValueError as error:
            raise QuorumError(f"the demo cannot be generated: {error}") from None
        text = _book_yaml(book, mode, bar_min)
        rows = write_archive(out / "archive", scenario)
        write_book({book: text}, force=True)
        say(f"{out / 'archive'}: {rows:,} synthetic bars and texts of {days} days (seed {seed})")
        run_replay(load_book(book), Settings(archive=out / "archive", out=out / "run"))
        freeze()
    say("", "Try next:")
    print_columns((f"  {command}", f"# {shows}") for command, shows in _next_steps(out / "run").items())


def _book_yaml(file: Path, mode: str, bar_min: int) -> str:
    """Return the starter book, with averages short enough for the 30 trades that a verdict on luck needs."""
    from quorum.storage.book.fitting import Fitted, Traded
    from quorum.storage.book.starter import book_yaml

    fast, spread = max(3, 60 // bar_min), math.sqrt(bar_min)  # prices spread with the square root of time
    fitted = Fitted(
        (Traded(INSTRUMENT),),
        bar_s=60 * bar_min,
        periods=(fast, 4 * fast),
        flash_move_pct=round(min(8.0, 2.0 * spread), 1),  # less than the flash crash
        crash_move_pct=round(0.5 * spread, 1),
    )
    title = "A book for a synthetic market: no data in it is real."
    return book_yaml("demo", fitted, mode, "archive", file=str(file), title=title)


def _next_steps(run: Path) -> dict[str, str]:
    program = sys.argv[0] if "MAKELEVEL" in os.environ else "quorum"  # with make, it need not be on the PATH
    return {
        shlex.join([program, "explain", str(run)]): "where the result came from, and whether it is luck",
        shlex.join([program, "replay", str(run), "--without", "textblob"]): "the same market without one voter",
        shlex.join([program, "serve", str(run)]): "each trade with its news and votes, in your browser",
    }
