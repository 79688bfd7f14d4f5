"""`quorum new BOOK.yaml --from FOLDER`: writes the book that trades what a folder of `quorum ask` has advised."""

import shlex
import time
from collections.abc import Sequence
from pathlib import Path

from quorum.books.files import build_book, parse_written
from quorum.books.overrides import assignments
from quorum.books.starter import check_new_book, successor_yaml, write_book
from quorum.cli.book.ticker import TickerOptions, download_only_prices
from quorum.cli.printing import say, tell
from quorum.cli.real_money import strategy_summary
from quorum.morning.successor import Choice, successor_of
from quorum.schemas.book.parse import with_values
from quorum.schemas.book.real_money import unstated_settings
from quorum.schemas.errors import BookError, FileAccess


def write_successor(file: Path, name: str, folder: Path, choice: Choice, overrides: Sequence[str]) -> None:
    """Write the book, and say what it trades and how to start it. Raises QuorumError, and then writes no book."""
    check_new_book(file)
    with FileAccess(file, "written", BookError):
        file.parent.mkdir(parents=True, exist_ok=True)  # the paths in the book lead through it

    def download(tickers: list[str]) -> tuple[str, list[str]]:
        archive, instruments = download_only_prices(file, name, TickerOptions(tickers, "", (), (), "", ""))
        return Path(archive).relative_to(file.parent).as_posix(), instruments

    settings, remarks = successor_of(folder, file, name, choice, time.time_ns(), download)
    paper = shlex.join(["quorum", "paper", str(file)])
    text = successor_yaml(with_values(settings, assignments(overrides)), [f"Run it: {paper}"])
    book = build_book(parse_written(text), file)
    write_book({file: text})

    say(file, f"  {strategy_summary(book)}")
    if rivals := [each.model for each in book.rollout.candidates]:
        say(f"  in shadow: {', '.join(rivals)}")
    for instrument, held in book.holdings.positions.items():
        stop = f"with its stop at {held.stop:g}" if held.stop else "without a stop"
        say(f"  takes over {held.quantity:f} {instrument}, {stop}")
    tell(*remarks)
    if book.has_real_money and (unstated := unstated_settings(book)):
        names = ", ".join(setting.name for setting in unstated)
        tell(f"before `quorum live`, choose {names} in {file}; to keep what Quorum suggests, delete its `origins`")

    say(f"Next: {paper}")
    if book.accounts:
        say(f"Then, with real money: {shlex.join(['quorum', 'live', str(file), '--alerts', 'alerts.yaml'])}")
