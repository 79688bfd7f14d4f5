"""Keeps the working directory, which may hold a stranger's files, off the import path of Quorum and its children.

Python puts it there for `-m` and `-c`, in a notebook, and for an empty or relative entry of PYTHONPATH. An absolute
entry, like an installed package, is the user's own choice, and stays. This module imports only what Python has loaded
before it runs any program.
"""

import os
import sys

STANDARD_LIBRARY = os.path.dirname(os.__file__)


def safe_variables() -> dict[str, str]:
    """Return the environment variables that keep the working directory off a child Python's import path."""
    return {"PYTHONSAFEPATH": "1", "PYTHONPATH": os.pathsep.join(_named())}


def make_safe() -> None:
    """Take the working directory off the import path of this process, and of all that it starts from now on.

    It may hold a stranger's files. Entries before the standard library are removed unless PYTHONPATH names them by an
    absolute path, and so are all relative entries.
    """
    named = {os.path.normpath(each) for each in _named()}
    first = sys.path.index(STANDARD_LIBRARY) if STANDARD_LIBRARY in sys.path else 0
    sys.path[:] = [each for each in sys.path[:first] if each in named] + list(filter(os.path.isabs, sys.path[first:]))
    os.environ.update(safe_variables())


def _named() -> list[str]:
    return list(filter(os.path.isabs, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
