"""Finds what waits for a person in a book, lists it, and chooses the command that approves or declines one item.

The sender of a text chooses its ID, and may choose one that looks like a trade's or a lesson's. An ID that fits several
kinds is therefore refused, even if it equals one of them, or if the trade has lapsed since it was listed.
"""

import re
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quorum.cli.live_connection import command_of, running_book
from quorum.cli.log_search import log_of
from quorum.cli.printing import print_json, say
from quorum.display.formats import moment
from quorum.display.output import printable
from quorum.projection.projection import Projection
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events import control
from quorum.schemas.events.decisions import ConfirmationRequested, NewsDiscarded, NewsFlagged, NewsVetted
from quorum.streams.ops.book_view import BookView, describe_trade
from quorum.streams.workers.sequencer.registry import loaded_registry

if TYPE_CHECKING:
    from quorum.cli.lessons import TradesAndLessons


APPROVALS = {"trade": "confirm", "text": "accept", "lesson": "approve"}
REFUSALS = {"trade": "decline", "text": "reject", "lesson": "dismiss", "request": "withdraw"}
"""The verb of the command for each kind of item."""
NEWEST = {
    "trade": {"risk-decisions": 2_000},
    "text": {"signals": 10_000, "control": 2_000},
    "request": {"control": 2_000},
}
"""Number of newest offsets to read per partition, by kind and topic. Lessons last too long to be found that way."""
_DERIVED_ID = re.compile(r"[0-9a-f]{1,32}")
"""The start of an ID that the desk has derived, as for a trade or a lesson."""


# Answering


def answer(
    answers: Mapping[str, str], book: str, begins: str, kind: str | None, operator: str, reason: str
) -> control.Command:
    """Build the command that approves or declines the waiting trade, text or lesson whose ID starts with `begins`.

    `answers` maps each kind of item to the command's verb, and `kind` restricts the search to one kind. Raises
    QuorumError unless exactly one item fits.
    """
    if not begins:
        raise QuorumError(f"the ID is empty; `quorum control pending {book}` lists the IDs")
    if kind == "request":  # it may be older than the records that are searched, and the desk refuses an unknown one
        meant = begins
    else:
        kinds = [kind] if kind else list(answers)
        view = _view(book, kinds)
        kind, meant = chosen(_candidates(view, begins, kinds), begins, book)
        if kind != "trade" and any(each.startswith(begins) for each in view.confirmation_ids):
            raise QuorumError(
                f"{begins!r} fits a {kind}, but also a trade that no longer waits, so nothing was sent; if you mean the"
                f" {kind}, add --kind {kind}"
            )
    return command_of(answers[kind], book, operator, meant, reason=reason)


def _candidates(view: BookView, begins: str, kinds: Collection[str]) -> dict[str, list[str]]:
    """Return the IDs of each kind that `begins` may name."""
    now = time.time_ns()
    ids = {
        "trade": [each.id for each in view.open_confirmations(now)],
        "text": [each.cause for each in view.texts_to_review(now)],
        "request": [begins] if begins in view.manual_trade_ids else [],
        "lesson": [],
    }
    # Reading lessons restores the book, which takes a while, and a trade lapses. No lesson has a trade's whole ID.
    if "lesson" in kinds and _DERIVED_ID.fullmatch(begins) and begins not in ids["trade"]:
        history = _live_history(view.book, is_required=len(kinds) == 1)
        ids["lesson"] = [each.proposal.id for each in history.lessons] if history else []
    return {kind: ids[kind] for kind in kinds}


def chosen(ids: Mapping[str, Sequence[str]], begins: str, book: str) -> tuple[str, str]:
    """Return the kind, such as "trade", and the full ID of the only waiting item whose ID starts with `begins`.

    `ids` has the IDs by kind. Within a kind, an exact match wins over longer IDs. Raises QuorumError if no item fits,
    or several do.
    """
    found = [
        (kind, each)
        for kind, of_kind in ids.items()
        for each in ([begins] if begins in of_kind else of_kind)
        if each.startswith(begins)
    ]
    if len(found) == 1:
        return found[0]
    if not found:
        what = " or ".join(ids)
        raise QuorumError(f"no {what} that still waits has the ID {begins!r}; see `quorum control pending {book}`")
    kinds = list(dict.fromkeys(kind for kind, _ in found))
    advice = "".join(f", or --kind {kind}" for kind in kinds if len(kinds) > 1)
    raise QuorumError(
        f"{len(found)} IDs of {book} begin with {begins!r}, so nothing was sent; give more characters of the ID{advice}"
    )


# Reading


def _view(book: str, kinds: Collection[str]) -> BookView:
    """Return a live book as the newest records about these kinds show it."""
    newest = {topic: count for kind in kinds for topic, count in NEWEST.get(kind, {}).items()}
    if not newest:
        return BookView(book=book)
    with log_of(book).watcher(newest) as watcher:
        return watcher.overview.books.get(book) or BookView(book=book)


def _live_history(book: str, *, is_required: bool) -> TradesAndLessons | None:
    """Return a live book's trades and open lessons; None if it does not learn, unless they are required."""
    if not is_required and not any(
        each.name == book and each.lessons.learn for each in loaded_registry(log_of(book)).books
    ):
        return None
    from quorum.cli.lessons import of_live

    try:
        return of_live(book)
    except BookError as error:
        advice = "" if is_required else "; to leave them out, add --kind trade or --kind text"
        raise BookError(f"the lessons of {book} cannot be read: {error}{advice}") from None


def _run_history(folder: Path, *, is_required: bool) -> TradesAndLessons | None:
    """Return a run's trades and lessons; None if its book did not learn, unless they are required."""
    from quorum.cli.lessons import of_run
    from quorum.runs.rundir import open_run

    return of_run(folder) if is_required or open_run(folder).book().lessons.learn else None


def _undecided_texts(folder: Path) -> list[NewsFlagged]:
    """Return the texts of a run that nobody decided. Raises ArchiveError if the folder contains no run."""
    from quorum.runs.rundir import RunDir

    projection = Projection()
    for event in RunDir(folder).events("signals", NewsFlagged, NewsVetted, NewsDiscarded):
        projection.apply(event)
    return list(projection.flagged.values())


# Listing


def print_pending(book: str, kind: str | None, *, is_run: bool, as_json: bool) -> None:
    """Print the trades, texts and lessons that wait for a person's approval, oldest first within each kind.

    `book` is a live book's name or, with `is_run`, a run's folder.
    """
    kinds = [kind] if kind else list(APPROVALS)
    if is_run:
        trades = []
        texts = _undecided_texts(Path(book)) if "text" in kinds else []
    else:
        view = _view(book, kinds)
        trades = view.open_confirmations(time.time_ns())
        texts = view.texts_to_review(time.time_ns())
    if not as_json:  # before the lessons, which take longer and may be unreadable
        say(*(f"trade  {trade_line(each, time.time_ns())}" for each in trades))
        say(*(f"text   {text_line(each)}" for each in texts))
    history = None
    only_lessons = kind == "lesson"
    if "lesson" in kinds:
        history = (
            _run_history(Path(book), is_required=only_lessons)
            if is_run
            else _live_history(book, is_required=only_lessons)
        )
    if not (is_run or trades or texts or history):
        running_book(book)  # a mistyped name must not look like an empty list
    if as_json:
        print_json({"trades": trades, "texts": texts, "lessons": [], "win_rates": []} | _document(history))
    elif history and (only_lessons or history.lessons):
        from quorum.cli.lessons import print_history

        print_history(history, with_rates=only_lessons)
    elif not (trades or texts):
        say(f"no {' or '.join(kinds)} of {book} waits for a person")


def _document(history: TradesAndLessons | None) -> dict[str, object]:
    if history is None:
        return {}
    from quorum.reports.pages.lessons import win_rates

    return {"lessons": history.lessons, "win_rates": win_rates(history.book, history.cases)}


def trade_line(asked: ConfirmationRequested, now: int) -> str:
    """Return one line that describes a waiting trade and when it lapses."""
    left_s = max(0, asked.expires_at - now) // NS_PER_S
    request = f" (request {asked.request})" if asked.request else ""
    return printable(f"{asked.id}  {describe_trade(asked)}, lapses in {left_s} s{request}")


def text_line(text: NewsFlagged) -> str:
    """Return one line that describes a flagged text and the reason, with control characters escaped."""
    seen = moment(text.observed_at)
    return printable(f"{text.cause}  {seen}  {text.source}  {text.reason} ({text.claim})  {text.excerpt}")
