"""Requests that change the settings of books, and the current state of a book."""

import json  # orjson would round a setting's integer of more than 64 bits
import zlib
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.policy.setting_changes import settings_sha256
from quorum.runtime.command_envelope import envelope
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import check_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.fields import MAX_SETTINGS_CHARS
from quorum.schemas.topics import BOOKS
from quorum.streams.event_log import EventLog
from quorum.streams.ops.command_signing import signed
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.registry import LOST_SETTINGS, Registry
from quorum.user_code.trust import may_run_live


def restore_runner(event_log: EventLog, name: str) -> BookRunner:
    """Return a book restored from its newest snapshot and brought to the end of its journal. Publishes nothing."""
    runner = BookRunner(name)
    for records in event_log.journal(name, runner):
        runner.feed(records)
    return runner


def code_run_by(event_log: EventLog, name: str) -> list[Code]:
    """Return every Python file in the settings that a book has had, oldest first."""
    changes = (event for event in event_log.events(BOOKS, name) if isinstance(event, BookChanged))
    code_files = (code for change in changes for code in book_of(change.settings).code)
    return list(dict.fromkeys(code_files))


class Start(NamedTuple):
    """How a book starts or continues when its process starts."""

    book: Book
    """The settings to use from now on."""
    file: Book
    """The settings in the book's file."""
    running: Book | None = None
    """The settings in the log, which commands may have changed; None for a new book."""
    is_new_or_edited: bool = True
    """Whether the file is new, or differs from that of the last start."""
    is_recovered: bool = False
    """Whether `books` has lost the settings. The request then makes the desk publish them again."""
    own_executor: bool = False
    """Whether a book that begins now is traded by the user's own executor."""

    def requests(self, operator: str, reason: str = "") -> list[BookChangeRequested]:
        """Return the one request that starts a new book or applies the edits in its file; none if nothing is needed.

        Raises BookError if the settings are too long, or if the log has lost them and `operator` may not restore them.
        """
        if not self.is_new_or_edited:
            return []
        request = change_request(self.book, operator, reason or "the book's file was new or had changed at start-up")

        # A new book has no running settings. If it names accounts, those say which executor trades it. Without any it
        # trades on paper, unless the user has asked on the command line to leave its orders to their own executor.
        if self.running is None:
            return [replace(request, own_executor=self.own_executor and not self.book.accounts)]
        return self._requests_for_running_book(request, self.running)

    def _requests_for_running_book(self, request: BookChangeRequested, running: Book) -> list[BookChangeRequested]:
        """Return `request`, completed for a book that has the settings `running`; none if it would be of no use.

        Raises BookError if the log has lost the settings, and the request's operator may not publish them again.
        """
        # A request that changes no setting, from somebody who may not send one, would only raise a critical alert.
        is_unauthorized = bool(self.book.operators) and request.operator not in self.book.operators
        if self.book == running and is_unauthorized:
            if self.is_recovered:
                raise BookError(f"{self.book.name} needs one of its operators: {LOST_SETTINGS}")
            return []

        # The file is recorded so that the next start can tell what was edited since. The digest names the settings on
        # which the edits build, so that they do not overwrite a change made meanwhile.
        compressed_file = zlib.compress(_settings_text(self.file).encode())
        running_sha256 = settings_sha256(settings_of(running))
        return [replace(request, file=compressed_file, replaces_sha256=running_sha256)]


def start_of(registry: Registry, file: Book) -> Start:
    """Return the settings with which a book starts or continues, given those in its `file`.

    A new book uses the file as it is. A running book keeps its current settings, plus the edits made to the file since
    the last start. Raises BookError if those edits contradict the other settings, or if the current settings are
    unreadable or have code that is not trusted.
    """
    if problem := registry.unreadable.get(file.name):
        raise BookError(
            f"{file.name} cannot continue: {problem}; close it with the version that started it, and rename it"
        )

    running = next((book for book in registry.books if book.name == file.name), None)
    if running is None:
        return Start(file, file)
    previous_file = registry.files[file.name]
    if previous_file == file:
        return Start(running, file, running, is_new_or_edited=False)

    # Only the file's edits are applied, so that a restart does not undo what operators have changed by command.
    merged_settings = _merge_setting(
        running=json.loads(settings_of(running)),
        old_file=json.loads(settings_of(previous_file)),
        new_file=json.loads(settings_of(file)),
    )
    book = book_of(json.dumps(merged_settings))
    check_book(book, running)

    # Code that the user's file does not name comes from the log, and may run here only if it is trusted.
    for code in book.code:
        if code not in file.code and not may_run_live(code):
            raise BookError(f"{book.name} runs {code}, which is not trusted here; use `quorum books apply`")
    return Start(running if book == running else book, file, running)


def _merge_setting(running: object, old_file: object, new_file: object) -> object:
    """Return a running setting with the edits from `old_file` to `new_file` applied, as in a three-way merge.

    The values are parsed JSON, and `...` stands for a missing one.
    """
    if old_file == new_file:
        return running

    # Only sections are merged key by key. A list changes as a whole, and so does a Python file, known by its digest.
    if not (isinstance(running, dict) and isinstance(old_file, dict) and isinstance(new_file, dict)):
        return new_file
    if "sha256" in new_file:
        return new_file

    merged = {}
    for key in new_file | running:
        value = _merge_setting(running.get(key, ...), old_file.get(key, ...), new_file.get(key, ...))
        if value is not ...:
            merged[key] = value
    return merged


def change_request(book: Book, operator: str, reason: str = "") -> BookChangeRequested:
    """Return the request to run a book with these settings from now on. Raises BookError if they are too long."""
    return BookChangeRequested(**envelope(book.name, "change", operator), reason=reason, settings=_settings_text(book))


def _settings_text(book: Book) -> str:
    """Return a book's settings as JSON. Raises BookError if they do not fit into one Kafka message."""
    settings = settings_of(book)
    size_bytes = len(settings.encode())
    if size_bytes > MAX_SETTINGS_CHARS:
        raise BookError(
            f"{book.name} cannot run live: its settings have {size_bytes:,} bytes, and a Kafka message has room"
            f" for {MAX_SETTINGS_CHARS:,}; split its {len(book.instruments):,} instruments over several books"
        )
    return settings


def request_changes(event_log: EventLog, books: Iterable[Book], operator: str) -> None:
    """Request new settings for books. They apply once the sequencer and the desk have processed the request."""
    requests = [change_request(book, operator) for book in books]
    event_log.publisher().publish(signed(request, event_log) for request in requests)
