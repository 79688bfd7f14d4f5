"""What a book or a feed has paid on one UTC day on this machine, in whatever folder or process.

A payer has one file a day. A call is appended before it is made, under the same lock as the check of the caps, and
again when its cost is known. So the call of a killed process stays in the bill at its worst case.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from decimal import Decimal
from hashlib import sha256
from logging import getLogger
from pathlib import Path
from typing import IO, NamedTuple

import msgspec

from quorum.files.locks import lock_file
from quorum.files.user_folders import bills_folder
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.zones import DAY_S

KEPT_S = 7 * DAY_S
log = getLogger("quorum.budget")


class _Line(NamedTuple):
    """The start of a call, or its end."""

    model: str
    began_at: int
    worst_usd: Decimal
    actual_usd: Decimal | None = None
    """None for the start."""


_decoder = msgspec.json.Decoder(_Line)


class _Day:
    """The sums of one day's file, as far as it has been read."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.read_bytes = 0
        self.usd = defaultdict[tuple[str, int], Decimal](Decimal)
        """By model and hour."""
        self.open_calls = Counter[_Line]()

    def add(self, line: _Line) -> None:
        """Count a line. An end without a start is that of a call from another machine, and changes nothing."""
        start = line._replace(actual_usd=None)
        model_and_hour = line.model, line.began_at // NS_PER_HOUR
        if line.actual_usd is None:
            self.open_calls[start] += 1
            self.usd[model_and_hour] += line.worst_usd
        elif self.open_calls[start]:
            self.open_calls[start] -= 1
            self.usd[model_and_hour] += line.actual_usd - line.worst_usd
            if not self.open_calls[start]:
                del self.open_calls[start]


class DailyBill:
    """One payer's calls, shared by all processes of this user. Use it inside `locked`, from one thread at a time."""

    def __init__(self, payer: str) -> None:
        """Open nothing yet. `payer` is a book's name, or says what else pays."""
        self._payer = payer
        self._day = _Day(-1)
        self._file: IO[bytes] | None = None
        self._has_warned = False

    @contextmanager
    def locked(self, at: int) -> Iterator[None]:
        """Read the bill of the day of `at`, in ns, and keep other processes from changing it during the block."""
        if self._day.number != at // NS_PER_DAY:
            self._day = _Day(at // NS_PER_DAY)
        with ExitStack() as opened:
            with self._going_on_without_file():
                self._file = opened.enter_context(self._path().open("a+b", buffering=0))
                lock_file(self._file, wait=True)
                self._read(self._file)
            try:
                yield
            finally:
                self._file = None

    def spent(self, model: str, hour: int | None) -> Decimal:
        """Return the cost of a model, or with "" of all, in the day or in an hour that is counted from 1970."""
        sums = self._day.usd.items()
        return sum((usd for (name, at), usd in sums if model in ("", name) and hour in (None, at)), Decimal(0))

    def append(self, model: str, began_at: int, worst_usd: Decimal, actual_usd: Decimal | None = None) -> None:
        """Add the start of a call, or with `actual_usd` its end."""
        if self._file is not None:
            line = msgspec.json.encode(_Line(model, began_at, worst_usd, actual_usd))
            with self._going_on_without_file():
                self._file.write(b"\n" + line)  # begins a new line also after one that a full disk has cut

    def _path(self) -> Path:
        """Return the day's file. Before the day's first call, create the folder and remove old files."""
        folder = bills_folder()
        path = folder / f"{self._day.number}-{sha256(self._payer.encode()).hexdigest()[:32]}"
        if not path.exists():
            folder.mkdir(0o700, parents=True, exist_ok=True)
            for file in folder.iterdir():
                with suppress(FileNotFoundError):  # another process was faster
                    if file.stat().st_mtime < time.time() - KEPT_S:
                        file.unlink()
            self._day = _Day(self._day.number)
        return path

    def _read(self, file: IO[bytes]) -> None:
        file.seek(self._day.read_bytes)
        new_bytes = file.read()
        self._day.read_bytes += len(new_bytes)
        for line in filter(None, new_bytes.split(b"\n")):
            with suppress(msgspec.MsgspecError):
                self._day.add(_decoder.decode(line))

    @contextmanager
    def _going_on_without_file(self) -> Iterator[None]:
        """Warn once if the file is unusable. A worker in a container has no home, and its log has its spending."""
        try:
            yield
        except OSError as error:
            if not self._has_warned:
                self._has_warned = True
                log.warning(
                    "%s is not writable (%s), so the limits of %s do not count what other commands spend",
                    bills_folder(),
                    error.strerror or error,
                    self._payer,
                )
