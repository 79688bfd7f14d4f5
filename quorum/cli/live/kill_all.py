"""`quorum control kill --all`: kills every book of a cluster or a machine, and reports on each."""

import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

import typer

from quorum.cli import log_search
from quorum.cli.live_connection import EXIT_CODES, NOT_YET, command_of
from quorum.cli.printing import confirm, say, tell
from quorum.display.output import printable
from quorum.files.user_folders import is_books_folder_stated, kafka_notes
from quorum.runtime.background import in_background
from quorum.schemas.errors import LogError, QuorumError
from quorum.schemas.events.control import Command
from quorum.streams.event_log import EventLog
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.commands import WATCHED_TOPICS, send_command

BOOKS_AT_ONCE = 16
"""How many books are served at once. On Kafka, each needs connections of its own."""
MIN_WAIT_S = 5.0
"""The time to learn a book's result, even if the books before it have used up `--wait`."""


class _Target(NamedTuple):
    """A book to kill."""

    event_log: EventLog
    book: str
    is_down_and_flat: bool = False


class _SentKill(NamedTuple):
    kill: Command
    await_effect: Callable[[float], CommandOutcome]


class _Result(NamedTuple):
    exit_code: int
    sentence: str


def kill_all(operator: str, reason: str, wait_s: float, *, yes: bool) -> None:
    """Kill all books after one confirmation, and print each result. Raises QuorumError if there are none."""
    targets, unread = _find_targets()
    tell(*(printable(result.sentence) for result in unread))
    if not targets and not unread:
        raise QuorumError("there is no book to kill; `quorum status` lists the books", code="no_books")

    if targets:
        sys.stderr.writelines(f"  {target.book} in {target.event_log.address}\n" for target in targets)
        confirm("Cancel all orders of these books and close all their positions at the market?", "`kill`", yes=yes)

    with ThreadPoolExecutor(BOOKS_AT_ONCE) as pool:
        # The pool works in order, so every kill is on its way before anything waits.
        sent = [pool.submit(_send, target, operator, reason) for target in targets]
        results = []
        for result in pool.map(partial(_result_of, wait_s, time.monotonic() + wait_s), targets, sent):
            say(printable(result.sentence))
            results.append(result)

    if failures := [result for result in (*results, *unread) if result.exit_code]:
        tell("NOT ALL BOOKS ARE KNOWN TO BE CLOSED; see the lines above")
        raise typer.Exit(failures[0].exit_code)


def _find_targets() -> tuple[list[_Target], list[_Result]]:
    """Return the books to kill, and a failure for each log that cannot be read."""
    readings = {address: in_background(partial(_targets_in, address)) for address in _addresses()}
    targets = []
    unread = []

    # A cluster that is silent fails within seconds. One that hangs must not keep the kill from the others for long.
    until_s = time.monotonic() + log_search.PATIENT_S
    for address, reading in readings.items():
        try:
            targets += reading.result(max(until_s - time.monotonic(), 0.0))
        except Exception as error:  # noqa: BLE001 - one log's failure must not save the others' books
            why = str(error) or "it does not answer"
            unread.append(_Result(LogError.exit_code, f"NOT KILLED: the books in {address}, because {why}"))
    return targets, unread


def _addresses() -> list[str]:
    """Return the logs whose books are meant, and remark on the known ones that are not."""
    if option := log_search.named_log():
        return log_search.named_logs(option)

    # A stated cluster leaves out the usual folder, where a drill on staging could otherwise hit a real account.
    own = log_search.own_places()
    if log_search.is_kafka_chosen() and not is_books_folder_stated():
        own = own._replace(folders=[])
    if others := log_search.remembered_places("", own).addresses:
        tell(f"left out, because your environment states another place: {', '.join(others)}")
    return own.addresses


def _targets_in(address: str) -> list[_Target]:
    """Return the books to kill in one log. Raises LogError."""
    event_log = log_search.open_log(address)
    if not log_search.is_cluster(address):
        with event_log.watcher(WATCHED_TOPICS) as watcher:
            views = watcher.overview.sorted_views()
        return [_Target(event_log, view.book, view.is_down and view.has_nothing_open) for view in views]

    # A cluster that is only remembered may have other people's books too.
    books = log_search.books_on(address)
    if address != log_search.KAFKA and not (log_search.named_log() or log_search.is_kafka_chosen()):
        started_here = {note.path.stem for note in kafka_notes() if note.address == address}
        _remark_on_others([book for book in books if book not in started_here], address)
        books = [book for book in books if book in started_here]
    return [_Target(event_log, book) for book in books]


def _remark_on_others(books: Sequence[str], address: str) -> None:
    if books:
        tell(f"left out, because they were not started here: {', '.join(books)}; to kill them, add --log {address}")


def _send(target: _Target, operator: str, reason: str) -> _SentKill:
    kill = command_of("kill", target.book, operator, reason=reason)
    return _SentKill(kill, send_command(target.event_log, kill))


def _result_of(wait_s: float, deadline_s: float, target: _Target, sending: Future[_SentKill]) -> _Result:
    """Wait for the effect of a book's kill, and describe it."""
    address = target.event_log.address
    if error := sending.exception():
        exit_code = error.exit_code if isinstance(error, QuorumError) else LogError.exit_code
        return _Result(exit_code, f"NOT KILLED: {target.book} in {address}, because {error}")
    if target.is_down_and_flat:
        return _Result(0, f"{target.book} in {address} is down with nothing open, and takes the kill when it starts")

    kill, await_effect = sending.result()
    try:
        outcome = await_effect(max(deadline_s, time.monotonic() + min(wait_s, MIN_WAIT_S)))
    except Exception as failure:  # noqa: BLE001 - the other books' results must still be shown
        return _Result(NOT_YET, CommandOutcome(watch_error=str(failure)).sentence(kill, wait_s, address))
    return _Result(EXIT_CODES[outcome.status], outcome.sentence(kill, wait_s, address))
