"""The inputs of a run, stored in its folder as `replay.json` so that an audit can repeat the run."""

import os
from pathlib import Path
from typing import Any

import msgspec

from quorum.connectors.store.protocol import S3_PREFIX
from quorum.runs.rundir import REPLAYED, SUMMARY
from quorum.runs.time_span import as_setting
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import ArchiveError


class Replayed(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The archive, period and recorded answers that a backtest read, saved as `replay.json` so that it can be audited.

    Paths are stored as given; `local_places` resolves relative ones.
    """

    archive: str
    start_ns: int | None = None
    end_ns: int | None = None
    leads_in: bool = False
    """Whether the run took over the positions that its strategy wanted before `start_ns`."""
    verdicts: str = ""
    """Place of recorded verdicts, which are searched before the cassette."""
    verdicts_sha256: str = ""
    """The `log_sha256` of the run with those verdicts. Empty for a cassette or an archive, which may grow."""
    cassette: str = ""

    @property
    def period(self) -> tuple[str, str]:
        """The start and the end, as a book or an option states them. Each is empty if it is that of the archive."""
        return as_setting(self.start_ns), as_setting(self.end_ns)

    @classmethod
    def read(cls, run_dir: Path) -> Replayed | None:
        """Read the inputs of a run, or return None if it has no `replay.json`.

        Raises ArchiveError if it cannot be read.
        """
        path = run_dir / REPLAYED
        try:
            return msgspec.json.decode(path.read_bytes(), type=cls)
        except FileNotFoundError:
            return None
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{path}: not a valid description of a run's inputs: {error}") from None

    def write(self, run_dir: Path) -> None:
        """Write `replay.json` into a run's folder."""
        (run_dir / REPLAYED).write_bytes(msgspec.json.format(encode(self), indent=2) + b"\n")


class WarmUp(msgspec.Struct, frozen=True, omit_defaults=True):
    """The market data before a run's start on which its indicators warmed up, as `summary.json` describes it."""

    first_ns: int
    """Where the archive began."""
    from_ns: int
    """How far back the run looked; 0 if it would have used more than there was."""
    sha256: str
    is_enough: bool
    """Whether every indicator had a value at the start."""
    text_keys: tuple[str, ...] | None = None
    """The subjects of its texts, if the book has voters and would read those on any subject."""


def local_places(written: str, folder: Path) -> list[Path]:
    """Return the existing paths that `written`, a path recorded in the run in `folder`, may refer to.

    It is tried from each folder above the run, nearest first, and then from the working directory. An S3 address gives
    none.
    """
    if not written or written.startswith(S3_PREFIX):
        return []
    paths = (base / written for base in (*folder.resolve().parents, Path.cwd()))
    return list(dict.fromkeys(path.resolve() for path in paths if os.path.exists(path)))  # noqa: PTH110 - never raises


def local_archives(run: Path) -> list[Path | str]:
    """Return the local archives that a run's summary names, if they still exist; buckets are not recorded there."""
    try:
        summary: dict[str, Any] = msgspec.json.decode((run / SUMMARY).read_bytes())
        paths = dict.fromkeys(str(each["path"]) for each in summary["run"]["archive"])
        return [Path(path) for path in paths if Path(path).exists()]
    except (OSError, *UNREADABLE, KeyError, TypeError):
        return []
