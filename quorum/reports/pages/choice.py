"""Stores the daily returns of a chosen backtest and of its competitors, for the test of luck.

Sweeps and experiments store their choice, so that `quorum explain` can judge it again after more trials. A folder may
come from anyone; reading it runs no code.
"""

from pathlib import Path
from typing import Annotated, NamedTuple

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive.parquet import read_parquet
from quorum.files.untrusted_paths import check_plain
from quorum.market.frame import Floats, Ints
from quorum.reports.luck.significance import Significance, judge
from quorum.reports.measures.caveats.settings import of_intervals
from quorum.reports.measures.own_time import days_of_curve
from quorum.reports.measures.trading_days import TradingDays, returns_per_year
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.results import Summary, trial_of_run
from quorum.runs.rundir import BOOK, RunDir, not_a_run
from quorum.runs.study import STUDY, Study
from quorum.runs.trial_log import LoggedTrial, count_trials
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, QuorumError

RETURNS = "daily_returns.parquet"
CHOSEN = "chosen.json"
MAX_TRIALS = 10**12
NO_RESULT = Significance(finding="unknown", sentence="No run has a result to judge.", days=0, trials=0)


class Chosen(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of `chosen.json`, which says which backtest of a sweep or an experiment was the winner."""

    row: int
    name: str
    trades: int | None
    periods_per_year: Annotated[int, msgspec.Meta(ge=1, le=365)]
    trials: tuple[LoggedTrial | None, ...]
    """The trial of each row; null if it never traded."""
    trials_then: Annotated[int, msgspec.Meta(le=MAX_TRIALS)] = 0
    """The count when the folder was written. It still holds on a machine with another log."""
    caveats: tuple[str, ...] = ()


class Choice(NamedTuple):
    """The daily returns of competing runs, and which one was chosen."""

    chosen: Chosen
    rows: list[int]
    """For each column of `returns`, the run's row in the table of results, from 0."""
    days: Ints
    returns: Floats
    market: Floats
    cash: Floats
    """What cash earned, in the shape of `returns`."""

    def significance(self, other_trials: int = 0) -> Significance:
        """Test the chosen run for luck, allowing for all logged backtests and `other_trials` more."""
        if not 0 <= other_trials <= MAX_TRIALS:
            raise QuorumError(f"there cannot be {other_trials:,} other trials; use 0 to {MAX_TRIALS:,}")
        return self.judged(max(count_trials(self.chosen.trials), self.chosen.trials_then) + other_trials)

    def judged(self, trials: int) -> Significance:
        """Test the chosen run for luck, allowing for this many backtests in all."""
        chosen = self.chosen
        column = self.rows.index(chosen.row)
        yearly = returns_per_year(self.days, chosen.periods_per_year)
        significance = judge(self.returns, column, trials, yearly, self.market, cash=self.cash, trades=chosen.trades)
        return msgspec.structs.replace(significance, caveats=chosen.caveats)


def write_choice(choice: Choice | None, folder: Path) -> None:
    """Save the competing runs' daily returns and the winner, if there is one, for later tests of luck."""
    if choice is None:
        return
    columns = {
        "row": np.repeat(choice.rows, len(choice.days)),
        "day": np.tile(choice.days, len(choice.rows)).astype("datetime64[D]"),
        "return": choice.returns.T.ravel(),
        "buy_and_hold": np.tile(choice.market, len(choice.rows)),
        "cash": choice.cash.T.ravel(),
    }
    repeated = ["row", "day", "buy_and_hold", "cash"]
    # Compressed, a large sweep of idle runs would expand by more than `read_parquet` allows.
    pq.write_table(pa.table(columns), folder / RETURNS, compression="none", use_dictionary=repeated)
    chosen = msgspec.structs.replace(choice.chosen, trials_then=count_trials(choice.chosen.trials))
    (folder / CHOSEN).write_bytes(msgspec.json.encode(chosen) + b"\n")


def hindsight_caveats(book: Book) -> list[str]:
    """Return a warning if the book's language models may know the backtest's period from their training data."""
    warning = (
        "A model may remember this period from its training, which looks like skill; see"
        " `quorum arena BOOK.yaml --cutoff MODEL=DATE`."
    )
    return [warning] if book.asks_outside else []


def read_choice(folder: Path) -> Choice:
    """Read the folder of a run, a sweep or an experiment. Raises ArchiveError if it is none of them, or damaged."""
    if not folder.is_dir():
        raise not_a_run(folder)
    if (folder / STUDY).is_file() and Study.read(folder).is_interrupted:
        raise ArchiveError(f"{folder}: this sweep has not finished; repeat its command to resume it", code="partial")
    is_stored = (folder / CHOSEN).is_file()
    if not is_stored and not (folder / BOOK).is_file():
        raise ArchiveError(
            f"{folder}: is not a finished run; name the folder of a finished run, or of a sweep with a winner"
        )
    check_plain(folder)
    damaged = f"{folder}: its daily returns cannot be read"
    try:
        choice = _stored(folder) if is_stored else _of_run(Finished.read(folder))
    except (OSError, LookupError, TypeError, ValueError, pa.ArrowException, *UNREADABLE) as error:
        raise ArchiveError(f"{damaged} ({error}); run it again") from None
    if choice.chosen.row not in choice.rows or not np.isfinite(
        (choice.returns - choice.cash).sum() + choice.market.sum()
    ):
        raise ArchiveError(f"{damaged} (some are missing); run it again")
    return choice


def _stored(folder: Path) -> Choice:
    chosen = msgspec.json.decode((folder / CHOSEN).read_bytes(), type=Chosen)
    table = read_parquet((folder / RETURNS).read_bytes(), folder / RETURNS)
    rows, column = np.unique(table["row"].to_numpy(), return_inverse=True)
    days, day = np.unique(table["day"].to_numpy().astype(np.int64), return_inverse=True)
    order = np.lexsort((column, day)).reshape(len(days), len(rows))
    returns, cash = (table[name].to_numpy().astype(float)[order] for name in ("return", "cash"))
    market = np.empty(len(days))
    market[day] = table["buy_and_hold"].to_numpy()
    return Choice(chosen, rows.tolist(), days, returns, market, cash)


def _of_run(run: Finished) -> Choice:
    path = run.folder / "equity.parquet"
    book = run.book
    summary = run.summary
    table = read_parquet(path.read_bytes(), path, ["time", "equity", "buy_and_hold"])
    times = table["time"].cast(pa.int64()).to_numpy()
    days = days_of_curve(book, RunDir(run.folder).prices(), times)
    return choice_of_run(book, summary, days, times, table["equity"].to_numpy(), table["buy_and_hold"].to_numpy())


def choice_of_run(book: Book, summary: Summary, days: TradingDays, times: Ints, equity: Floats, held: Floats) -> Choice:
    """Return a single run, given its equity and the value of buy and hold at the `times` of its marks."""
    own = days.returns(times, equity)
    market = days.returns(times, held)
    chosen = Chosen(
        row=0,
        name=book.name,
        trades=int(summary.metrics.get("trades") or 0),
        periods_per_year=book.periods_per_year,
        trials=(trial_of_run(book, summary),),
        caveats=(*summary.caveats, *of_intervals(book), *hindsight_caveats(book)),
    )
    return Choice(chosen, [0], days.counted, own[:, None], market, days.cash_returns(times, book)[:, None])
