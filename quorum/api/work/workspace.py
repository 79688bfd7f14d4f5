"""The one folder in which a server may create files, and what it may run from there.

A request chooses among what is listed here, or names something new. It never replaces a book, a run or data.
A book may be a stranger's, so being in the folder does not make it trusted.
"""

import os
import posixpath
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from typing import Any

from quorum.archive import catalog
from quorum.books.files import parse_settings, with_instruments
from quorum.books.starter import SCHEMA_FILE
from quorum.connectors.store.protocol import S3_PREFIX
from quorum.connectors.voters import VOTERS
from quorum.files.strict_yaml import InvalidFileError, read_yaml
from quorum.files.untrusted_paths import is_inside
from quorum.runs.rundir import BOOK
from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.voters import HOSTED
from quorum.schemas.errors import BookError, QuorumError
from quorum.user_code.code import read_code
from quorum.user_code.trust import is_own_code

UPLOADS = "uploads"
ARCHIVES = "archives"
RUNS = "runs"
EXAMPLES = "examples"
CASSETTE = "cassette"
MIN_FREE_BYTES = 256 << 20
"""Left on the disk for the logs of live books."""
MAX_DEPTH = 3
MAX_SEARCHED = 2_000
"""How many levels and how many folders are searched for archives."""
KINDS = (*VOTERS, *HOSTED, "comprehend", "python", "agent")
"""Voters that run nothing but Python files, which can be trusted by their digests."""
_CHAT = re.compile(r"claude-[a-z]{4,}-[\d-]+|gpt-[4-9][\d.o]*(-mini|-nano)?")
"""The list of prices also has models for speech, pictures and embeddings."""


class Workspace:
    """The folder in which the server may create books, data and runs. Its paths are relative to `root`."""

    def __init__(self, root: Path) -> None:
        self.root = root.resolve()
        self.unfinished: set[str] = set()
        """What jobs are creating. It is not listed, so nothing builds on a file that a cancel would remove."""

    def archives(self) -> list[str]:
        """Return the folders that hold imported data, whatever their names, and those in the usual places.

        An archive that was copied from a lake has no catalog, so only its place tells what it is.
        """
        usual = self._listed("archive", f"{ARCHIVES}/*", f"{RUNS}/archive", "out/*/archive", f"{EXAMPLES}/archive")
        return sorted({*self._cataloged(), *(name for name in usual if (self.root / name).is_dir())})

    def _cataloged(self) -> Iterator[str]:
        """Yield the folders that have a catalog of instruments. The search follows no link, and enters no run."""
        queue = [self.root]
        for folder in islice(queue, MAX_SEARCHED):  # the queue grows meanwhile, so the nearest folders come first
            place = folder.relative_to(self.root)
            if place.as_posix() in self.unfinished:
                continue
            if place.parts and os.path.lexists(folder / catalog.KEY):
                yield place.as_posix()
            elif len(place.parts) < MAX_DEPTH and not (place.parts and os.path.lexists(folder / BOOK)):
                with suppress(OSError), os.scandir(folder) as entries:
                    names = (each.name for each in entries if each.is_dir(follow_symlinks=False))
                    queue += sorted(folder / name for name in names if name[0].isalnum() and name.isprintable())

    def books(self) -> dict[str, dict[str, Any]]:
        """Return the workspace's book files, and those of its examples, by name, each with its unvalidated `models`.

        A YAML file counts as a book if it has instruments, or cannot be parsed.
        """
        found = {}
        for name in (*self._listed("*.yaml", "*.yml"), *self._listed(f"{EXAMPLES}/*.yaml")):
            with suppress(OSError):
                path = self.root / name
                data = _book_in(path, path.stat().st_ctime_ns)
                if data is not None:
                    found[name] = data
        return found

    def rules(self) -> dict[str, Code]:
        """Return the Python files that are trusted on this machine, or have run from a trusted folder."""
        found = {}
        for name in self._listed("*.py"):
            with suppress(BookError):
                code = read_code(self.root / name)
                if is_own_code(code):
                    found[name] = code
        return found

    def models(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the models with a known price whose provider's key is set, then those that the books define."""
        yield from ((id.replace(".", "-"), {"kind": kind, "model_id": id}) for kind, id in hosted_models())
        for name, data in self.books().items():
            if "/" not in name:  # the paths of a model in another folder would mean something else here
                yield from (each for each in _models(data) if not _is_misnamed(*each))

    def _listed(self, *patterns: str) -> list[str]:
        paths = (path for each in patterns for path in self.root.glob(each) if is_inside(self.root, path))
        names = (path.relative_to(self.root).as_posix() for path in paths if path.name[0].isalnum())
        return sorted(name for name in names if name.isprintable() and name not in self.unfinished)

    def confined(self, data: dict[str, Any], folder: str = "") -> dict[str, Any]:
        """Check that a book's settings name no path outside the workspace, and return them. Raises BookError.

        If `instruments` names a file, its list is filled in and checked too. Every string is treated as a path, so a
        new setting is covered without being known here. `folder` is that of the book.
        """
        place = self.root / folder
        for setting, text in _texts(data):
            if "\0" in text or text.startswith((S3_PREFIX, "~")) or not is_inside(self.root, place / text):
                raise BookError(f"{setting} names a place outside the workspace; move it there, or use a terminal")
        is_in_a_file = isinstance(data.get("instruments"), str)
        return self.confined(with_instruments(data, place / "book"), folder) if is_in_a_file else data

    def book(self, data: dict[str, Any], folder: str = "") -> Book:
        """Build a book without running its code. Raises BookError if it is invalid or names what a page may not use."""
        for name, model in _models(data):
            if model.get("kind") not in KINDS:
                raise BookError(f"models.{name}: a page starts no model of kind {model.get('kind')}; use a terminal")
            if _is_misnamed(name, model):
                raise BookError(f"models.{name} has a listed model's name, but another endpoint or model; rename it")
        path = self.root / folder / "book"
        try:
            return parse_settings(self.confined(data, folder), path)
        except BookError as error:
            if error.facts.get("path") == str(path):  # a draft has no file yet
                error.reworded(error.without_path, path="")
            raise
        except OSError as error:
            raise BookError(f"a file that the book names cannot be read: {error.strerror}") from None

    def is_taken(self, name: str) -> bool:
        """Return whether a path exists, or a job is about to create it."""
        return name in self.unfinished or os.path.lexists(self.root / name)

    def book_files(self, name: str, folder: str = "") -> list[str]:
        """Return the new files that `quorum new FOLDER/NAME.yaml` may write; the last is the book."""
        schema = [] if self.is_taken(posixpath.join(folder, SCHEMA_FILE)) else [SCHEMA_FILE]
        return [posixpath.join(folder, each) for each in (*schema, f"{name}.instruments.yaml", f"{name}.yaml")]

    def check_own(self, folder: Path) -> None:
        """Raise QuorumError unless a folder is below the workspace, is reached without a link, and is no job's."""
        if self.root not in folder.parents or Path(os.path.realpath(folder)) != folder:
            raise QuorumError(f"{folder}: is outside the workspace or behind a link, so a page may not change it")
        if folder.relative_to(self.root).as_posix() in self.unfinished:
            raise QuorumError(f"{folder}: is still being written; wait until its job is done")

    def claim(self, names: list[str]) -> None:
        """Reserve new paths for a job. Raises QuorumError if one is taken, or a link leads it elsewhere."""
        self.check_room()
        for name in names:
            if self.is_taken(name):
                raise QuorumError(f"name: {name} already exists; choose another name")
            if not is_inside(self.root, self.root / name):
                raise QuorumError(f"{name} is behind a link that leaves the workspace; replace the link with a folder")
        self.unfinished.update(names)

    def discard(self, names: list[str]) -> None:
        """Remove what a job has claimed, and the folders that only it needed."""
        self.unfinished.difference_update(names)
        for path in map(self.root.joinpath, names):
            shutil.rmtree(path, ignore_errors=True)
            with suppress(OSError):
                path.unlink(missing_ok=True)
                path.with_name(f".{path.name}.part").unlink(missing_ok=True)
                if path.parent != self.root and not self.unfinished:
                    path.parent.rmdir()

    def check_room(self) -> None:
        """Raise QuorumError if the disk is nearly full."""
        if shutil.disk_usage(self.root).free < MIN_FREE_BYTES:
            raise QuorumError(f"the workspace's disk has less than {MIN_FREE_BYTES >> 20} MiB free; delete old runs")


def hosted_models() -> Iterator[tuple[str, str]]:
    """Yield the provider and the id of each chat model that has a known price, and whose provider's key is set."""
    for kind in ("anthropic", "openai"):
        if VARIABLES.get(f"{kind.upper()}_API_KEY") and find_spec("genai_prices"):
            from genai_prices.data import providers  # noqa: PLC0415 - it belongs to an extra, and is large

            ids = (x.id for each in providers if each.id == kind for x in each.models if not x.deprecated)
            yield from ((kind, id) for id in filter(_CHAT.fullmatch, ids))


@lru_cache(maxsize=4_096)
def _book_in(path: Path, _version: int) -> dict[str, Any] | None:
    try:
        data = read_yaml(path) if path.is_file() else None
    except InvalidFileError:
        return {}
    return {"models": data.get("models")} if isinstance(data, dict) and "instruments" in data else None


def _models(data: dict[str, Any]) -> list[tuple[str, dict[str, Any]]]:
    models = data["models"] if isinstance(data.get("models"), dict) else {}
    return [(str(name), model) for name, model in models.items() if isinstance(model, dict)]


def _is_misnamed(name: str, model: dict[str, Any]) -> bool:
    """Return whether a model would pass for a provider's own on a page, which shows only its name."""
    id = re.sub(r"(?<=^gpt-\d)-(?=\d)", ".", name.lower())
    return bool(_CHAT.fullmatch(id) and (model.get("endpoint") or id not in str(model.get("model_id"))))


def _texts(value: object, path: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict | list):
        for name, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _texts(part, f"{path}.{name}" if path else str(name))
