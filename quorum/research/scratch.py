"""The place for results that nobody has asked to keep."""

import atexit
import shutil
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

from quorum.schemas.errors import FileAccess


@cache
def scratch_folder() -> Path:
    """Return this process's temporary folder, which is deleted when Python exits. TMPDIR says where it is."""
    folder = Path(mkdtemp(prefix="quorum-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder


def kept_beside(archive: Path, out: Path) -> Path:
    """Copy a temporary archive next to a folder of results, which cannot be audited without it, and return the copy.

    The archive is named after its contents, so an earlier copy is the same. Raises ArchiveError.
    """
    copy = out.parent / archive.name
    with FileAccess(copy, "written"):
        shutil.copytree(archive, copy, dirs_exist_ok=True)
    return copy
