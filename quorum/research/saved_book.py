"""Saves a run as a book that the command line can replay and trade: its settings, its strategy file and its data."""

import os
from math import isclose
from pathlib import Path
from shutil import rmtree

from msgspec.structs import replace

from quorum.books.consent import limits_in
from quorum.books.copying import settings_of, settings_yaml
from quorum.books.files import load_book, written_settings
from quorum.books.starter import write_book
from quorum.connectors.store.protocol import S3_PREFIX, place_of
from quorum.display.formats import iso
from quorum.files.overwriting import check_new_folder
from quorum.replay.difference.rerun import same_sources
from quorum.replay.settings import Sources
from quorum.reports.pages.compare import Finished
from quorum.research.experiments.shared_data import SharedData
from quorum.research.scratch import keep_archive
from quorum.runs.replay_inputs import Replayed
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, FileAccess
from quorum.strategies.host.loading import is_function
from quorum.strategies.library import built_in_name
from quorum.user_code.code import read_code
from quorum.user_code.consent import claiming, gets_keys
from quorum.user_code.trust import note_copied_budget

BOOK = "book.yaml"
STRATEGY = "strategy.py"
DATA = "data"


def save_book(run: Finished, function_file: str, folder: Path) -> Path:
    """Write a run's book into a new or empty folder, check that it repeats the run, and return the book's file.

    `function_file` is the text that stands for a strategy that was a function. Raises QuorumError, and leaves nothing.
    """
    replayed = Replayed.read(run.folder)
    is_in_bucket = replayed is not None and replayed.archive.startswith(S3_PREFIX)
    sources = same_sources(run, place_of(replayed.archive) if replayed and is_in_bucket else None)
    with FileAccess(folder, "written", BookError):
        check_new_folder(folder, BookError)
        was_there = folder.exists()
        folder.mkdir(parents=True, exist_ok=True)
    files = [
        STRATEGY if is_function(code) else Path(code.file).name for code in run.book.code if not built_in_name(code)
    ]
    try:
        with claiming(folder / name for name in (*files, BOOK)), FileAccess(folder, "written", BookError):
            book = _with_files(run.book, function_file, folder)
            period = replace(book.replay, start=_time(sources.start_ns), end=_time(sources.end_ns))
            book = replace(book, archive=_archive(sources, folder), replay=period)
            write_book({folder / BOOK: settings_yaml(settings_of(book, folder))})
            if limits_in(written_settings(folder / BOOK)):  # the run may be a stranger's
                note_copied_budget(folder / BOOK)
            _check_repeats(run, sources, folder / BOOK)
    except BaseException:
        _undo(folder, was_there=was_there)
        raise
    return folder / BOOK


def _undo(folder: Path, *, was_there: bool) -> None:
    """Remove what was written. A folder that the user has made stays, since it may be their working folder."""
    for path in folder.iterdir():
        if path.is_dir():
            rmtree(path)
        else:
            path.unlink()
    if not was_there:
        folder.rmdir()


def _with_files(book: Book, function_file: str, folder: Path) -> Book:
    """Write a book's Python files, and return the book with a file in place of a function."""
    for code in book.code:
        if not (is_function(code) or built_in_name(code)):
            _copy(code, folder)
    if not any(map(is_function, book.code)):
        return book
    (folder / STRATEGY).write_text(function_file, encoding="utf-8")
    return replace(book, strategy=replace(book.strategy, rule=read_code(folder / STRATEGY)))


def _copy(code: Code, folder: Path) -> None:
    if code.files:
        raise BookError(f"{code.file} loads a model's files; name it where it is, with `quorum new BOOK.yaml --rule`")
    if not gets_keys(code):  # the copy is trusted, and the run may be a stranger's
        raise BookError(
            f"{code.file} is not trusted here; read that version of the file, then run `{code.trust_command}`",
            code="untrusted_code",
            file=code.file,
        )
    (folder / Path(code.file).name).write_bytes(code.source.encode())


def _archive(sources: Sources, folder: Path) -> str:
    """Return what the book calls its archive. One that was made from frames is copied, and any other stays."""
    if not isinstance(sources.archive, Path):
        return str(sources.archive)
    if not sources.archive.name.startswith("data-"):
        return Path(os.path.relpath(sources.archive, folder.resolve())).as_posix()
    keep_archive(sources.archive, folder / DATA)
    return DATA


def _time(ns: int | None) -> str:
    return "" if ns is None else iso(ns).removesuffix(".000Z").removesuffix("T00:00:00")


def _check_repeats(run: Finished, sources: Sources, path: Path) -> None:
    """Raise BookError unless a saved book has the fills and the end equity of its run."""
    book = load_book(path)
    saved = Sources.of(book, path, None, (None, None), None)
    outcome = SharedData(
        replace(saved, verdicts=sources.verdicts, passages=sources.passages, covered=sources.covered), book
    ).outcome(book, {})
    if outcome.failure:
        raise BookError(f"the book was not saved, because it fails when it runs from its files: {outcome.failure}")
    if outcome.fills != run.summary.metrics.get("fills") or not isclose(outcome.end_equity, run.summary.end_equity):
        raise BookError(
            "the book was not saved, because it trades otherwise than the run; its strategy must not draw random"
            " numbers, or read anything that has changed since"
        )
