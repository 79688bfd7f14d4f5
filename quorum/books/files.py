"""Reads books from their files."""

import os
import re
from collections.abc import Callable, Iterable, Sequence
from copy import deepcopy
from difflib import get_close_matches
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec

from quorum.archive.calendars import with_calendars
from quorum.books.consent import agreed_in, agreed_to, limits_in, with_consent
from quorum.books.daily_job import up_to_date
from quorum.books.definitions import with_definitions
from quorum.books.hints import explained
from quorum.books.overrides import assignments, environment_values, overridden
from quorum.books.prompt_file import prompt_of
from quorum.books.read_errors import reading
from quorum.books.universe import with_archive, with_universe, without_places
from quorum.books.unused import name_unused
from quorum.connectors.store.protocol import S3_PREFIX, place_of
from quorum.files.strict_yaml import parse_yaml, read_text, read_yaml
from quorum.runs.time_span import parse_time
from quorum.runtime.environment import JOB, is_job, own_keys
from quorum.schemas.book.book import Book, spending_limits
from quorum.schemas.book.code import Code
from quorum.schemas.book.logins import refuse_logins
from quorum.schemas.book.origins import OF_INSTRUMENTS, with_origins
from quorum.schemas.book.parse import parse_book, restated, with_values
from quorum.schemas.book.strategy import RULE_NAMES
from quorum.schemas.errors import BookError
from quorum.schemas.migrations.books import as_the_user_stated, settings_as_they_ran
from quorum.strategies.library import library
from quorum.user_code.code import read_code
from quorum.user_code.consent import admit, gets_keys
from quorum.user_code.trust import allow_without_keys, is_own_budget, trust
from quorum.user_code.weights import read_weights

DATA_FILES = (".csv", ".parquet", ".feather", ".xlsx", ".xls", ".ods")
MAX_FOLDER_CHARS = 120
ReadCode = Callable[[Path], Code]


def load_book(path: Path, overrides: Sequence[str] | None = None, archive: str | None = None) -> Book:
    """Read a BOOK.yaml, or the book.json of a run, to run it. Raises BookError with file, field and reason."""
    return build_book(read_settings(path, overrides, archive), path)


def build_book(settings: dict[str, Any], path: Path, running: Book | None = None, *, is_sample: bool = False) -> Book:
    """Build and validate a book from settings, as if they were read from the file `path`. This runs its Python files.

    Raises BookError like `load_book`. `is_sample` is for a book that only tries out a rule and is never traded; it
    skips `require_checked`.
    """
    book = admit_book(settings, path, running)
    if not is_sample:
        require_checked(book, path)
    if book.code or book.strategy.settings or any(book.prompts):
        from quorum.strategies.runtime import check_code

        check_code(book)
    return book


def admit_book(settings: dict[str, Any], path: Path, running: Book | None = None) -> Book:
    """Build a book, and check that its Python files are trusted, without running them.

    For an untrusted file, ask the user or withhold the secret keys. A key that is written in the book is refused,
    unless the `running` book, which this one continues, has it already.
    """
    files: dict[Path, Code] = {}
    book = parse_settings(settings, path, lambda file: files.setdefault(file, named_code(file)), running)
    admit(files, [each.api_key_env for each in book.models.values()])
    name_unused(book, path)
    return book


def book_digest(book: Book) -> str:
    """Return the SHA-256 of all settings, including the contents of the files that they name, without consent."""
    return sha256(msgspec.json.encode(agreed_to(book), order="deterministic")).hexdigest()


def require_checked(book: Book, path: Path) -> None:
    """In a job started by the web server, raise BookError unless the book is exactly one that the server approved."""
    if is_job() and book_digest(book) not in os.environ[JOB].split():
        raise BookError(f"{path}: its settings changed after the server checked them; read them, then start again")


def inspect_book(path: Path, overrides: Sequence[str] | None = None, archive: str | None = None) -> Book:
    """Read a book without running its Python files, so without checking that they match its settings."""
    return parse_settings(read_settings(path, overrides, archive), path)


def parse_settings(
    settings: dict[str, Any], path: Path, read: ReadCode = read_code, running: Book | None = None
) -> Book:
    """Build a book like `admit_book`, without asking for trust."""
    data = _load_files(with_consent(deepcopy(settings), ()), path, read)
    try:
        refuse_logins(data, running, own_keys())  # before the archive is opened
        listed = with_definitions(with_universe(data, path.parent), path.parent)
        defined = with_calendars(listed)
        book = without_places(parse_book(with_origins(defined, from_data=_added_to(data, defined)), running), data)
    except BookError as error:
        raise explained(error, settings).in_file(path) from None

    # Only a limit that the user has written counts as consent, even in a trusted file.
    stated_limits = filter(book.is_stated, spending_limits(book))
    return agreed_to(book, set(agreed_in(settings)).intersection(stated_limits))


def _added_to(written: dict[str, Any], defined: dict[str, Any]) -> list[str]:
    """Return the paths of the settings that a book has got from its archive and from the known calendars."""
    names = _settings_of_instruments(defined) - _settings_of_instruments(written)
    added = [OF_INSTRUMENTS + name for name in sorted(map(str, names))]
    return [*added, "calendars"] if defined.get("calendars") and not written.get("calendars") else added


def _settings_of_instruments(settings: dict[str, Any]) -> set[object]:
    instruments = settings.get("instruments")
    listed = instruments if isinstance(instruments, list | tuple) else ()
    return {name for instrument in listed if isinstance(instrument, dict) for name in instrument}


def read_settings(path: Path, overrides: Sequence[str] | None = None, archive: str | None = None) -> dict[str, Any]:
    """Read a book's settings, then apply the environment's overrides, then each `PATH=VALUE` of `--set`.

    `archive` is that of `--archive`. Raises BookError if the file is unreadable or empty, or a path names no setting.
    Any consent that the file claims is replaced by the user's own; see `consent.py`.
    """
    data = written_settings(path)
    in_file = limits_in(data)
    agreed = in_file if in_file and is_own_budget(path) else []
    if _is_stored(path):
        data = restated(settings_as_they_ran(data))
    else:
        data = overridden(up_to_date(data), path)
        data = with_instruments(data, path)
        agreed += limits_in(environment_values())
    if overrides:
        assigned = assignments(overrides)
        data = with_values(data, assigned)
        agreed += limits_in(assigned)
    return with_archive(with_consent(data, agreed), path.parent, archive)


def written_settings(path: Path) -> dict[str, Any]:
    """Read a book's file as it is. Raises BookError if it is unreadable or empty."""
    if path.suffix == ".py":
        raise BookError(f"{path}: is a strategy file, not a book; `quorum new BOOK.yaml --rule {path}` creates one")
    if path.suffix in DATA_FILES:
        raise BookError(f"{path}: is data, not a book; run `quorum import {path}`, then `quorum new BOOK.yaml`")
    if path.is_dir():
        raise BookError(f"{path}: is a folder, not a book; name a BOOK.yaml, which `quorum new BOOK.yaml` creates")
    other = path.with_suffix(".yaml")
    advice = f"did you mean {other}?" if other.is_file() else "`quorum new BOOK.yaml` creates a book"
    if path.name.isupper() and not other.is_file():
        advice = f"for a ticker, `quorum new BOOK.yaml --ticker {path.name}` fetches its data and creates a book"
    absence = "no such file" if path.suffix or other.is_file() else f"no such file or folder in {Path.cwd()}"
    with reading(path, f"{absence}; {advice}"):
        data = parse_written(read_text(path))
    if data is None:
        raise BookError(f"{path}: is empty; `quorum new BOOK.yaml` creates a book")
    if not isinstance(data, dict):
        raise BookError(f"{path}: contains no book settings; `quorum new BOOK.yaml` creates a book")
    return data


def parse_written(text: str) -> Any:  # noqa: ANN401 - any value
    """Parse the text of a book's file, without a budget that Quorum has generated. Raises InvalidFileError."""
    data = parse_yaml(text)
    return as_the_user_stated(data, text) if isinstance(data, dict) else data


def with_instruments(data: dict[str, Any], book: Path) -> dict[str, Any]:
    """If a book's `instruments` is the name of a file, return its settings with that file's list in its place."""
    if not isinstance(data.get("instruments"), str):
        return data
    file = book.parent / data["instruments"]
    with reading(file):
        listed = read_yaml(file) if file.is_file() else None
    if not isinstance(listed, list):
        raise BookError(f"{book}: instruments must be a list, or name a YAML file with a list, which {file} is not")
    return data | {"instruments": listed}


def _is_stored(path: Path) -> bool:
    """Return whether a file is the book of a run."""
    if path.suffix != ".json":  # spares the import of pyarrow
        return False
    from quorum.runs.rundir import BOOK

    return path.name == BOOK


def _load_files(data: dict[str, Any], path: Path, read: ReadCode) -> dict[str, Any]:
    """Replace the file names in a book's settings with what the files contain, and return the settings.

    Names are relative to the folder of `path`, the book's file, which need not exist. Raises BookError if a file cannot
    be used.
    """
    voters = data.get("models")
    for section in data.get("analysts"), *(voters.values() if isinstance(voters, dict) else ()):
        if isinstance(section, dict) and isinstance(section.get("prompt"), str):
            section["prompt"] = prompt_of(section["prompt"], path.parent)
    documents = data.get("documents")
    if isinstance(documents, dict) and isinstance(documents.get("library"), str):
        documents["library"] = str((path.parent / documents["library"]).absolute())
    if data.get("continues") and isinstance(data["continues"], str):
        data["continues"] = str((path.parent / data["continues"]).absolute())
    strategy = data.get("strategy")
    if isinstance(strategy, dict) and strategy.get("rule", "none") not in RULE_NAMES:
        strategy["rule"] = _rule_named(strategy["rule"], path, read)
    risk = data.get("risk")
    if isinstance(risk, dict) and risk.get("code") is not None:
        risk["code"] = _code_of(risk["code"], path, "risk.code", read)
    models = data.get("models")
    for name, model in models.items() if isinstance(models, dict) else ():
        if isinstance(model, dict) and model.get("code") is not None:
            model["code"] = _code_of(model["code"], path, f"models.{name}.code", read)
        if isinstance(model, dict) and model.get("weights") is not None:
            model["weights"] = _weights_of(model["weights"], path, f"models.{name}.weights")
    return data


def _weights_of(named: object, path: Path, setting: str) -> object:
    """Return the file that a book names by its path, or by a relative path and the digest that it must have."""
    match named:
        case str():
            return read_weights(path.parent / named)
        case {"path": str(file), "sha256": pinned} if not Path(file).is_absolute():
            found = read_weights(path.parent / file)
            if found.sha256 != pinned:
                raise BookError(f"{setting}: {file} does not match the sha256 in the book; restore the file").in_file(
                    path
                )
            return found
    return named


def _rule_named(name: object, path: Path, read: ReadCode) -> Code:
    """Return a rule of the library, or a file beside the book at `path`. Source in the book itself is refused."""
    if isinstance(name, Code):  # a caller has read it; no YAML or JSON gives this type
        return name
    if isinstance(name, str) and name.endswith(".py"):
        return _code_of(name, path, "strategy.rule", read)
    if isinstance(name, str) and name in library():
        return library()[name]

    files = [file.name for file in path.parent.glob("*.py")]
    close = get_close_matches(str(name), [*files, *RULE_NAMES, *library()], n=1)
    guess = f"; did you mean {close[0]}?" if close else ""
    raise BookError(f"strategy.rule must name a .py file, or a rule from `quorum strategy list`{guess}").in_file(path)


def _code_of(reference: object, book: Path, setting: str, read: ReadCode) -> Code:
    """Read the Python file that a setting names. Raises BookError for inline source, and for the book of a run."""
    if not isinstance(reference, str) or _is_stored(book):
        raise BookError(
            f"{book}: {setting}: code inside a book or a run is never run; name a .py file in a BOOK.yaml of your own"
        )
    return read(book.parent / reference)


def named_code(path: Path) -> Code:
    """Read a Python file that the user named, in order to run it. Raises BookError.

    In a job of the server, the text that was read must be trusted: the file may have changed since the server's check.
    """
    code = read_code(path)
    if is_job():
        from quorum.strategies.runtime import require_trusted

        require_trusted(code)
    return code


def trust_books(books: Iterable[Book]) -> None:
    """Let live workers on this machine run the Python files of books that `load_book` read.

    This grants no new access: a file that ran without the secret keys in this process gets none in the workers.
    """
    from quorum.strategies.runtime import check_live_code

    for book in books:
        check_live_code(book)
        for code in book.code:
            if gets_keys(code):
                trust(code)
            else:
                allow_without_keys(code)


def archive_of(book: Book, path: Path, option: str | None) -> Path | str:
    """Return the archive to replay: the one given, or the book's own, relative to the book's file.

    The result is a path, or a string that starts with `s3://`. Raises BookError if there is neither.
    """
    if option is not None:
        return place_of(option)
    if not book.archive:
        raise BookError(f"{path}: has no archive; set `archive` in the book, or use --archive PATH")
    return book.archive if book.archive.startswith(S3_PREFIX) else path.parent / book.archive


def period_of(book: Book, given: tuple[int | None, int | None]) -> tuple[int | None, int | None]:
    """Return the start and end of a replay, in ns: those given, or else the book's. Raises BookError if it is empty."""
    start = parse_time(book.replay.start or None) if given[0] is None else given[0]
    end = parse_time(book.replay.end or None) if given[1] is None else given[1]
    if start is not None and end is not None and end <= start:
        own = f"replay.from is {book.replay.start}" if given[0] is None else f"replay.to is {book.replay.end}"
        raise BookError(f"book {book.name}: {own}, which leaves nothing to replay; give both --from and --to")
    return start, end


def cassette_of(book: Book, path: Path) -> Path | None:
    """Return the path of a book's `replay.cassette`, resolved from the book's file `path`.

    Return None if the book names no cassette or asks no external model.
    """
    return path.parent / book.replay.cassette if book.replay.cassette and book.asks_outside else None


def run_folder(book: Book, path: Path, overrides: Sequence[str] | None = None) -> Path:
    """Return the default folder of a book's run: runs/ plus the stem of the book's file, and what `--set` changed.

    The file's name is used because copies of a book often keep the book's name. Raises BookError if the folder contains
    the run of another book.
    """
    from quorum.files.overwriting import check_overwrite
    from quorum.runs.rundir import BOOK, RunDir

    changes = (re.sub(r"[^\w.=]+", "_", each) for each in overrides or ())
    folder = Path("runs") / "+".join([path.stem, *changes])[:MAX_FOLDER_CHARS]
    if (folder / BOOK).is_file() and (other := RunDir(folder).book().name) != book.name:
        check_overwrite(folder, f"contains a run of the book {other!r}, not of {book.name!r}", BookError)
    return folder
