"""Finds the runs and studies in some folders, and keeps up with the disk.

An id follows from a run's folder and the server's arguments. It never depends on which other runs exist, or on the
order in which they were found, so it means the same run after a restart.
"""

import hashlib
import os
import re
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from secrets import token_hex

import msgspec

from quorum.api.listing import RunSummary, ServedBook, StudySummary
from quorum.runs.label import Label
from quorum.runs.rundir import BOOK, REPORT, SUMMARY, RunDir
from quorum.runs.study import STUDY, Study
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

MAX_DEPTH = 3
"""How many folders deep runs are looked for."""
MAX_NAME_CHARS = 60
DIGEST_CHARS = 10
_UNSAFE = re.compile(r"[^A-Za-z0-9_.=-]+")
"""What would need quoting in a URL or a shell."""


class RunFolders:
    """The runs and studies that a server shows. Any thread may use it."""

    def __init__(self, given: Sequence[Path], workspace: Path | None) -> None:
        """`given` are run folders, or folders that contain some. Raises ArchiveError if one is neither.

        The folders `runs` and `out` of a workspace are served too, once they exist.
        """
        self._given = list(dict.fromkeys(each.resolve() for each in given))
        self._parents = [each for each in self._given if not any(_runs_in(str(each), 0))]
        self._workspace = workspace and workspace.resolve()
        self._base = self._workspace or Path.cwd()
        own = [self._workspace / name for name in ("runs", "out")] if self._workspace else []
        self._roots = [str(each) for each in (*self._given, *own) if not each.is_symlink()]

        self._lock = threading.Lock()
        """Never held while the disk is read, so that a slow disk cannot stall the event loop."""
        self._by_id: dict[str, ServedBook] = {}
        self._known: dict[str, tuple[str, object]] = {}
        """The id of each folder, and its version when it was read."""
        self.revision = token_hex(8)
        """Changes with the list of runs and studies."""
        self.skipped: dict[str, str] = {}
        """Why a run cannot be read, by its id."""

        for root in given:
            if (root / BOOK).is_file():
                self.add(root)
            elif not any(_runs_in(str(root), MAX_DEPTH)):
                raise ArchiveError(f"{root}: contains no run; name the --out folder of a replay")
        self.scan()

    def all(self) -> list[ServedBook]:
        """Return the runs and studies as of the last scan."""
        return list(self._by_id.values())

    def get(self, id: str) -> ServedBook | None:
        """Return the run or the study with this id, as of the last scan. Raises ArchiveError if it was unreadable."""
        if reason := self.skipped.get(id):
            raise ArchiveError(reason)
        return self._by_id.get(id)

    def named(self, id: str) -> list[ServedBook]:
        """Return the runs whose ids are this one with a digest."""
        return [each for each in self.all() if each.id.partition("~")[0] == id]

    def add(self, folder: Path) -> ServedBook:
        """Read a run or a study, and serve it for as long as it exists. Raises ArchiveError if it is neither."""
        return self._add(folder.resolve())

    def remove(self, id: str) -> None:
        """Stop serving a run that is outside the served folders."""
        if source := self._by_id.get(id):
            self._forget(str(source.folder))

    def refresh(self, ids: Iterable[str]) -> None:
        """Scan the folders, unless the results with these ids are known and unchanged."""
        sources = map(self._by_id.get, ids)
        if not all(each and self._is_current(str(each.folder)) for each in sources):
            self.scan()

    def scan(self) -> None:
        """Read what is new or has changed, and forget what is gone."""
        folders = dict.fromkeys(each for root in self._roots for each in _runs_in(root, MAX_DEPTH))
        for folder in [each for each in list(self._known) if each not in folders]:
            if any(_runs_in(folder, 0)):
                folders[folder] = None
            else:
                self._forget(folder)

        skipped = {}
        for folder in folders:
            try:
                if not self._is_current(folder):
                    self._add(Path(folder))
            except (ArchiveError, OSError) as error:
                self._forget(folder)
                reason = str(error).replace(folder, self._shown(Path(folder)))
                skipped[f"run:{self._name_in_id(Path(folder))}"] = _encodable(reason)
        self.skipped = skipped

    def _is_current(self, folder: str) -> bool:
        known = self._known.get(folder)
        return known is not None and known[1] == _version(folder)

    def _add(self, folder: Path) -> ServedBook:
        version = _version(str(folder))  # first, so that a change during the read is noticed later
        source = _read(folder, self._name_in_id(folder), self._shown(folder))
        if source.id not in self._by_id:
            self._forget(str(folder))  # a run may have replaced a study
        with self._lock:
            self.skipped = {id: reason for id, reason in self.skipped.items() if id != source.id}
            self._known[str(folder)] = source.id, version
            if source != self._by_id.get(source.id):
                self._by_id[source.id] = source
                self.revision = token_hex(8)
        return source

    def _forget(self, folder: str) -> None:
        with self._lock:
            if known := self._known.pop(folder, None):
                self._by_id.pop(known[0], None)
                self.revision = token_hex(8)

    def _name_in_id(self, folder: Path) -> str:
        """Return a folder's name if no other folder could have it, and otherwise add a digest of its path."""
        name = named_folder(folder).name
        safe = _UNSAFE.sub("-", name)[:MAX_NAME_CHARS]
        if safe == name and self._owns_its_name(folder):
            return name
        path = folder
        if self._workspace and self._workspace in folder.parents:
            path = folder.relative_to(self._workspace)  # so that a workspace can move
        return f"{safe.strip('-')}~{hashlib.sha256(os.fsencode(path)).hexdigest()[:DIGEST_CHARS]}"

    def _owns_its_name(self, folder: Path) -> bool:
        """Return whether this is the one place where the server may find a run of this name."""
        if self._workspace:
            return folder.parent == self._workspace / "runs" and folder.name != "run"
        named = named_folder(folder)
        if namesakes := [each for each in self._given if named_folder(each).name == named.name]:
            return namesakes in ([folder], [named])
        return (self._parents or self._given) == [named.parent]

    def _shown(self, folder: Path) -> str:
        """Return a folder's path from the workspace or the current folder, or else only its end."""
        if self._base in folder.parents:
            return _encodable(folder.relative_to(self._base).as_posix())
        return _encodable(f"…/{folder.relative_to(named_folder(folder).parent.parent).as_posix()}")


def named_folder(folder: Path) -> Path:
    """Return the folder after which a run is named: `out/demo` for `out/demo/run`."""
    return folder.parent if folder.name == "run" else folder


def _encodable(text: str) -> str:
    """Return a text that JSON can hold. The name of a folder may be any bytes."""
    return text.encode(errors="replace").decode()


def _read(folder: Path, name: str, shown: str) -> ServedBook:
    written_at = _written_at(str(folder))
    if (folder / STUDY).exists() and not (folder / BOOK).exists():
        whole = Study.read(folder)
        study = StudySummary(
            whole.kind, whole.significance, len(whole.rows), Label.read(folder), written_at, shown, whole.planned
        )
        return ServedBook(
            id=f"study:{name}", kind="run", name=folder.name, folder=folder, written_at=written_at, study=study
        )

    book = RunDir(folder).book()
    summary = None
    with suppress(OSError, *UNREADABLE):
        summary = msgspec.json.decode((folder / SUMMARY).read_bytes(), type=RunSummary)
    rule = book.strategy.code.file.removesuffix(".py") if book.strategy.code else str(book.strategy.rule)
    return ServedBook(
        id=f"run:{name}",
        kind="run",
        name=book.name,
        folder=folder,
        shown_folder=shown,
        written_at=written_at,
        rule=rule,
        models=book.analysts.models,
        summary=summary,
        label=Label.read(folder),
        sections=msgspec.structs.asdict(book) | {"instruments": (), "calendars": {}},
        has_report=(folder / REPORT).is_file(),
    )


def _version(folder: str) -> object:
    """Return a value that changes with a folder's results, and whenever a file in it is replaced, such as its label."""
    try:
        return os.lstat(folder).st_mtime_ns, _written_at(folder)
    except OSError:
        return None


def _written_at(folder: str) -> int:
    for name in (SUMMARY, STUDY):
        with suppress(OSError):
            return os.lstat(f"{folder}/{name}").st_mtime_ns
    return 0


def _runs_in(folder: str, depth: int) -> Iterator[str]:
    """Yield the folders of runs and studies. Every open page asks for this often, and pathlib is too slow for it."""
    if os.access(f"{folder}/{BOOK}", os.F_OK):
        yield folder
        return
    if os.access(f"{folder}/{STUDY}", os.F_OK):
        yield folder
    if depth:
        with suppress(OSError), os.scandir(folder) as entries:
            for child in sorted(x.path for x in entries if x.name[0] != "." and x.is_dir(follow_symlinks=False)):
                yield from _runs_in(child, depth - 1)
