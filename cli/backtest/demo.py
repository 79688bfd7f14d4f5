"""`quorum demo`: generates a synthetic market with news, replays a book on it and writes the report."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import Annotated

import typer

from quorum.schemas.errors import QuorumError

OUT = Path("out") / "demo"
INSTRUMENT = "BTC/USD@synthetic"


def demo(
    out: Annotated[Path, typer.Option(help="Folder for archive, book and run; overwritten.")] = OUT,
    days: Annotated[int, typer.Option(help="Days of market data.")] = 31,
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

    Example: quorum demo --days 7 --fake-news
    """
    from quorum.cli.backtest.replay import INTERRUPTED, run_replay
    from quorum.cli.book.files import load_book
    from quorum.cli.book.fitting import Fitted, Traded
    from quorum.cli.book.starter import book_yaml, write_book
    from quorum.replay.settings import Settings
    from quorum.replay.synthetic import Scenario, write_archive

    scenario = Scenario(instruments=(INSTRUMENT,), days=days, seed=seed, flash_crash=flash_crash, fake_news=fake_news)
    book = out / "book.yaml"
    title = "A book for a synthetic market: no data in it is real."
    text = book_yaml("demo", Fitted((Traded(INSTRUMENT),)), mode, "archive", file=str(book), title=title)
    try:
        rows = write_archive(out / "archive", scenario)
    except ValueError as error:
        raise QuorumError(f"the demo cannot be generated: {error}") from None
    write_book(book, text, force=True)
    sys.stdout.write(f"{out / 'archive'}: {rows:,} synthetic bars and texts of {days} days (seed {seed})\n")
    if run_replay(load_book(book), Settings(archive=out / "archive", out=out / "run")):
        raise typer.Exit(INTERRUPTED)
    is_from_make = "MAKELEVEL" in os.environ and out == OUT  # then `quorum` need not be on the PATH
    serve = "make serve" if is_from_make else shlex.join(["quorum", "serve", str(out / "run")])
    sys.stdout.write(f"To see why it made each trade, in your browser: {serve}\n")
