"""Identifies the code that makes decisions in this process, for snapshots and audits."""

from functools import cache
from hashlib import sha256
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from types import ModuleType

import msgspec

from quorum import agents, indicators, ledger, market, schemas, series

PURE_PACKAGES = agents, indicators, series, ledger, market, schemas
"""All code that a decision depends on, apart from the user's own."""


class Software(msgspec.Struct, frozen=True):
    """A release, and the digest of the modules that make decisions."""

    version: str = "unknown"
    code_sha256: str = "unknown"

    def __str__(self) -> str:
        """Return the version and a short digest, for people to read."""
        return f"Quorum {self.version} ({self.code_sha256[:8]})"


def this_software() -> Software:
    """Return the running Quorum version, with a digest of the source code that makes decisions."""
    return software_of(*PURE_PACKAGES)


@cache
def software_of(*packages: ModuleType) -> Software:
    """Return the release, and a digest of the path and source of every module in these packages."""
    digest = sha256()
    for package in packages:
        root = Path(str(package.__file__)).parent
        for path in sorted(root.rglob("*.py")):
            digest.update(f"{root.name}/{path.relative_to(root).as_posix()}\n".encode())
            digest.update(path.read_bytes())
    try:
        release = version("quorum-trading")
    except PackageNotFoundError:  # run from a checkout that is not installed
        release = "unreleased"
    return Software(release, digest.hexdigest())
