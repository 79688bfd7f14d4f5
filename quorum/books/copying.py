"""Writes a book that is like another one, or like the book of a run. No code is ever copied out of a run."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import yaml
from msgspec.structs import replace

from quorum.books.consent import agreed_to
from quorum.books.files import parse_settings, with_instruments, written_settings
from quorum.books.starter import SCHEMA_FILE
from quorum.connectors.store.protocol import S3_PREFIX
from quorum.runs.replay_inputs import Replayed, local_places
from quorum.runs.rundir import open_run
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.code import Code, with_code_as
from quorum.schemas.book.following_bars import of_bar_length
from quorum.schemas.book.idle import without_idle
from quorum.schemas.book.logins import with_hidden_logins
from quorum.schemas.book.origins import ORIGINS, entries_of, fields_of, path_in, with_origins
from quorum.schemas.book.parse import without_derived
from quorum.schemas.book.settings import Section
from quorum.schemas.errors import BookError
from quorum.strategies.library import library
from quorum.user_code.code import read_code

_NOT_COPIED = ORIGINS, "operators", "accounts"


def settings_like(original: Path, folder: Path) -> dict[str, Any]:
    """Return the settings of a book's file or a run, for a new book in `folder`. Raises QuorumError."""
    if original.is_dir():
        return settings_of_run(original, folder)
    if original.parent.resolve() != folder.resolve():
        raise BookError(f"{original}: refers to files by relative paths; write the new book into the same folder")
    return with_instruments(written_settings(original), original)


def copied(data: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a book's settings with a new name and without `accounts`, because only one book may trade an account."""
    return {each: value for each, value in data.items() if each != "accounts"} | {"name": name}


def settings_of_run(run: Path, folder: Path) -> dict[str, Any]:
    """Return the fewest settings that repeat a run, with its data, its period and its recorded answers.

    Its operators are left out. Raises QuorumError.
    """
    book = open_run(run).book()
    replayed = Replayed.read(run) or Replayed(archive="")
    start, end = replayed.period
    cassette = _seen_from(folder, replayed.cassette, run)
    if not cassette or cassette.startswith("."):  # a book can only name one below its own folder
        cassette = book.replay.cassette
    replay = replace(book.replay, start=start, end=end, cassette=cassette)
    book = replace(book, archive=_seen_from(folder, replayed.archive, run), replay=replay)
    settings: dict[str, Any] = with_hidden_logins(settings_of(book, folder))
    return settings


def require_data(run: Path) -> None:
    """Raise BookError if a run's archive is no longer where the run has read it, so that a copy would have no data."""
    replayed = Replayed.read(run)
    archive = replayed.archive if replayed else ""
    if archive and not archive.startswith(S3_PREFIX) and not local_places(archive, run):
        raise BookError(
            f"the run's data is no longer in {archive}; move it back, or name its new place with"
            " `quorum new NEW.yaml --like RUN --set archive=FOLDER`"
        )


def _seen_from(folder: Path, written: str, run: Path) -> str:
    """Return a path that a run has recorded as a book in `folder` would name it, or "" if it does not exist."""
    places = local_places(written, run)
    return Path(os.path.relpath(places[0], folder.resolve())).as_posix() if places else ""


def settings_of(book: Book, folder: Path) -> dict[str, Any]:
    """Return the fewest settings that give a book, without its operators and accounts. Its code must be in `folder`."""
    book = without_idle(replace(agreed_to(book), operators={}, accounts={}))  # consent was for the book that ran
    short, full = (
        msgspec.json.decode(msgspec.json.encode(with_code_as(each, lambda code: _file_of(code, folder))))
        for each in (_chosen_in(book, book), msgspec.to_builtins(book))
    )
    short = without_derived(short, book)
    short = {name: value for name, value in short.items() if value != {} or name == "rag"}  # `rag: {}` turns it on
    short = _with_origins_of(book, short)

    # A file's defaults depend on its other settings, and known calendars are filled in.
    for data in ({name: value for name, value in short.items() if name != "calendars"}, short):
        with suppress(BookError):
            if not any(each.weights for each in book.models.values()) and parse_settings(data, folder / "book") == book:
                return dict(data)
    return without_derived(full, book)


def _chosen_in(book: Book, value: object, path: str = "") -> object:
    """Return a part of a book with only the settings that are stated, or would not get their value by default."""
    if isinstance(value, Section):
        is_instrument = isinstance(value, Instrument)  # a book may have thousands
        by_bar_length = {} if is_instrument else of_bar_length(book)
        stated_paths = () if is_instrument else book.origins.stated or ()
        chosen = {}
        for name, field in fields_of(type(value)).items():
            inner = getattr(value, field.name)
            is_default = inner in (field.default, {}) and path + name not in by_bar_length
            has_stated = any(f"{stated}.".startswith(f"{path}{name}.") for stated in stated_paths)
            is_copied = path + name not in _NOT_COPIED
            if is_copied and (has_stated or not is_default or isinstance(inner, Section)):
                chosen[name] = _chosen_in(book, inner, f"{path}{name}.")
        return chosen
    if isinstance(value, dict):
        return {name: _chosen_in(book, inner, f"{path}{name}.") for name, inner in value.items()}
    if isinstance(value, tuple):
        return [_chosen_in(book, inner, f"{path}{index}.") for index, inner in enumerate(value)]
    return msgspec.to_builtins(value)


def _with_origins_of(book: Book, settings: dict[str, Any]) -> dict[str, Any]:
    """Return some of a book's settings, with the origins of those that are not the user's."""
    written = set(map(path_in, entries_of(settings)))
    assumed = [listed for listed in book.origins.assumed if path_in(listed) in written]
    return with_origins(settings, assumed=assumed, from_data=book.origins.from_data)


def _file_of(code: Code, folder: Path) -> str:
    """Return the name of a rule of the library, or of the user's own copy of a file."""
    name = Path(code.file)
    if library().get(name.stem) == code:
        return name.stem
    with suppress(BookError):
        if read_code(folder / name.name).sha256 == code.sha256:
            return name.name
    raise BookError(f"the run used {code}; put your copy of that file beside the new book")


def settings_yaml(data: dict[str, Any]) -> str:
    """Return the text of a book's file."""
    text = yaml.safe_dump(data, sort_keys=False, default_flow_style=None, width=120)
    return f"# yaml-language-server: $schema={SCHEMA_FILE}\n{text}"
