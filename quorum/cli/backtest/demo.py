"""`quorum demo`: backtests recorded votes of a language model on invented news, and tells what happened."""

import os
import shlex
import sys
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import emphasize, print_columns, say
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED

OUT = Path("out") / "demo"
OWN_MODEL = ("ask", "NVDA", "--model", "ollama:qwen3:8b")


def demo(
    out: Annotated[
        Path, typer.Option(help="Folder for the demo's data, book and results. An unedited demo there is replaced.")
    ] = OUT,
    force: Force = False,
) -> None:
    """Watch language models vote on news, and limits overrule them.

    The demo trades an invented company for a month. Its voters' answers come from a real, small language model, and
    were recorded earlier. So it needs no key, no download and no network. To ask your own model about a real stock, use
    `quorum ask`.

    Example: quorum demo
    """
    with users_word(force=force), gc_paused(is_lasting=True):
        from quorum.books.files import load_book
        from quorum.cli.backtest.demo_story import DemoStory
        from quorum.replay.audit.run import audit
        from quorum.replay.demo import write_demo
        from quorum.replay.run import RunningReplay
        from quorum.replay.settings import BacktestOptions

        file = write_demo(out)
        book = load_book(file)
        settings = BacktestOptions.of(book, file, None, (None, None), None, out=out / "run")
        summary = RunningReplay(book, settings).run(lambda _: None)
        if summary.interrupted:
            raise typer.Exit(INTERRUPTED)
        story = DemoStory(settings.out, audit(settings.out))

    for heading, lines in story.chapters():
        emphasize(heading)
        say(*lines, "")
    _print_next_steps(out)


def _print_next_steps(out: Path) -> None:
    program = sys.argv[0] if "MAKELEVEL" in os.environ else "quorum"  # with make, it need not be on the PATH
    run = str(out / "run")
    steps = (
        (["serve"] if out == OUT else ["serve", run], "each trade with its news and votes, in your browser"),
        (["replay", run, "--set", "risk.max_position_pct=30"], "the same votes under a tighter limit"),
        (OWN_MODEL, "what your own model says about a real stock today"),
    )
    emphasize("Try next")
    print_columns((f"  {shlex.join([program, *words])}", f"# {shows}") for words, shows in steps)
