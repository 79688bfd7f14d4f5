"""Finds the log that `quorum why BOOK` reads, and returns the answer."""

import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from quorum.cli.log_search import log_of
from quorum.display.formats import moment
from quorum.projection.timeline.run_loader import read_timeline
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.explain.why_not import WhyNot, why_not
from quorum.runs.rundir import BOOK, open_run
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import BookError, QuorumError


def is_book_file(book: str) -> bool:
    """Return whether an argument names a BOOK.yaml, and not a run or a live book."""
    path = Path(book)
    return bool(path.suffix) and not path.is_dir()


def is_live_book(book: str) -> bool:
    """Return whether the argument is a live book's name, and neither a run nor a file."""
    path = Path(book)
    return not (path / BOOK).is_file() and (path.is_dir() or not path.suffix) and path.name == book


def answer(
    book: str, since: int | None, at: int | None, archive: str | None, overrides: list[str] | None, *, each: bool
) -> WhyNot:
    """Explain why a book did not trade at the time `at`, and which trades it missed from `since` on. Both are in ns.

    `book` is a run's folder, a live book's name, or a BOOK.yaml, which is backtested first. `each` lists every missed
    trade, and not just the nearest miss for each reason. Raises QuorumError.
    """
    path = Path(book)
    is_file = is_book_file(book)
    is_live = is_live_book(book)
    if is_live:
        timeline = _followed(book.removeprefix("live:"), since or (at or time.time_ns()) - NS_PER_DAY)
    else:
        timeline = _replayed(path, archive, overrides, at) if is_file else read_timeline(open_run(path).root)
    begin = timeline.time_at(timeline.first_seq)
    end = timeline.now
    if (at is not None and not begin <= at <= end) or (since or 0) > end:
        raise QuorumError(f"the log of {book} covers {moment(begin)} to {moment(end)} UTC; choose a time in between")
    if at is None and not is_live:  # a replay's clock runs on after its data, where every price is stale
        since = since or begin
        at = max((prices.times.item(-1) for prices in timeline.market.values()), default=end)
    return why_not(timeline, timeline.last_seq if at is None else timeline.seq_at(at), since, each=each)


def _replayed(path: Path, archive: str | None, overrides: list[str] | None, at: int | None) -> Timeline:
    """Backtest a book in a temporary folder."""
    from msgspec.structs import replace

    from quorum.books.files import load_book
    from quorum.cli.backtest.replay_summary import completed
    from quorum.replay.settings import BacktestOptions

    book = load_book(path, overrides, archive)
    if book.asks_outside:
        raise BookError(f"{path}: `quorum why` calls no models; run `quorum replay`, then name the folder of that run")
    with TemporaryDirectory(prefix="quorum-why-not-") as scratch:
        out = Path(scratch) / "run"
        options = BacktestOptions.of(book, path, archive, (None, None), None, out=out, report=False)
        if at is not None:
            enough = max(at, options.start_ns or at) + 7 * NS_PER_DAY  # the log must reach `at` over a long weekend
            options = replace(options, end_ns=min(enough, options.end_ns or enough))
        completed(book, options)
        timeline = read_timeline(out)
    timeline.caveats.append(f"This is a backtest of {path}. For the live book, run `quorum why {book.name}`.")
    return timeline


def _followed(name: str, since: int) -> Timeline:
    """Read a live book's log."""
    now = time.time_ns()
    with closing(log_of(name).follower(max(now - since, NS_PER_DAY) / NS_PER_S)) as follower:
        follower.catch_up()
    if name not in follower.timelines:
        known = f"live books: {', '.join(follower.timelines) or 'none'}"
        raise QuorumError(follower.unreadable.get(name, f"{name!r} is neither a run nor a live book; {known}"))
    timeline = follower.timelines[name]
    state = follower.overview.books[name].state(now)
    if state in ("behind", "no worker", "no venue"):
        timeline.caveats.insert(0, f"The book cannot trade now, because its state is “{state}”; see `quorum status`.")
    timeline.caveats[:0] = [f"{reason}." for reason in follower.overview.books[name].withheld_price_reasons]
    return timeline
