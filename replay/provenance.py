"""What wrote a backtest, stored as `software.json`. It lies beside the log, so that no commit changes a log's bytes."""

import sys
from contextlib import suppress
from functools import cache
from importlib import import_module
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

import msgspec

from quorum.replay.code_version import software_of, this_software
from quorum.replay.commit import this_commit
from quorum.runs.rundir import SOFTWARE
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import ArchiveError

LIBRARIES = ("numpy", "pandas", "vaderSentiment", "scikit-learn", "xgboost", "lightgbm", "torch")
"""Libraries whose version may change what a voter, a strategy or a user's model answers."""
_BESIDES_THE_DESK = ("archive", "books", "connectors", "projection", "replay", "reports", "runs", "strategies")


class Provenance(msgspec.Struct, frozen=True, kw_only=True):
    """The versions and digests of the code and libraries that produced a run, as stored in `software.json`.

    A live session has only `version`, `code_sha256` and `commit`: the output of all other code is in its journal.
    """

    version: str
    code_sha256: str
    """Digest of the modules that make decisions."""
    commit: str = ""
    """As `this_commit` returns it."""
    replay_sha256: str = ""
    """Digest of the other modules that a backtest runs: readers, rules, voters, the simulated exchange, reports."""
    environment: dict[str, str] = {}
    """The versions of Python, and of the `LIBRARIES` that are installed."""

    @classmethod
    def read(cls, run_dir: Path) -> Provenance | None:
        """Read a run's `software.json`, or return None if it has none. Raises ArchiveError if it cannot be read."""
        path = run_dir / SOFTWARE
        try:
            return msgspec.json.decode(path.read_bytes(), type=cls)
        except FileNotFoundError:
            return None
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{path}: not a valid description of a run's software: {error}") from None

    def write(self, run_dir: Path) -> None:
        """Write `software.json` into a run's folder."""
        (run_dir / SOFTWARE).write_bytes(msgspec.json.format(encode(self), indent=2) + b"\n")


@cache
def this_provenance() -> Provenance:
    """Return the version, commit and code digests of the running Quorum, with Python's and its libraries' versions."""
    return Provenance(
        version=this_software().version,
        code_sha256=this_software().code_sha256,
        commit=this_commit(),
        replay_sha256=software_of(*(import_module(f"quorum.{name}") for name in _BESIDES_THE_DESK)).code_sha256,
        environment={"Python": f"{sys.version_info.major}.{sys.version_info.minor}", **library_versions()},
    )


def library_versions() -> dict[str, str]:
    """Return the version of each of the `LIBRARIES` that is installed."""
    found = {}
    for name in LIBRARIES:
        with suppress(PackageNotFoundError):
            found[name] = version(name)
    return found
