"""Finds the git commit of this code. The build runs this file too, so it imports only the standard library."""

import re
import subprocess
from functools import cache
from pathlib import Path

MODIFIED = "-dirty"
COMMIT = re.compile(rf"[0-9a-f]{{40,64}}(?:{MODIFIED})?")
STAMP = "commit.txt"
"""The file beside this one in which `git archive` and `setup.py` write the commit."""
SHIPPED = ("agents", "connectors", "quorum", "replay", "schemas", "streams", "pyproject.toml")


@cache
def this_commit() -> str:
    """Return the commit, followed by `-dirty` if shipped files differ from it. Return "" if it is unknown."""
    folder = Path(__file__).resolve().parent
    found = _checked_out(folder.parent) if (folder.parent / ".git").exists() else _stamped(folder / STAMP)
    return found if COMMIT.fullmatch(found) else ""


def _checked_out(root: Path) -> str:
    status = ["status", "--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=normal", "--", *SHIPPED]
    command = ["git", "--git-dir=.git", "--no-optional-locks", *status]
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, check=True)  # noqa: S603 - fixed arguments
    except OSError, subprocess.CalledProcessError:
        return ""
    head, *rest = done.stdout.decode(errors="replace").splitlines()
    is_modified = any(not line.startswith("#") for line in rest)
    return head.removeprefix("# branch.oid ") + (MODIFIED if is_modified else "")


def _stamped(path: Path) -> str:
    return path.read_text("utf-8").strip() if path.is_file() else ""
