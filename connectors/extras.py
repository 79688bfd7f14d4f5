"""Tells the user how to install a missing package, with a command that suits the way Quorum was installed."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from pathlib import Path

DISTRIBUTION = "quorum-trading"


def not_installed(module: str, extra: str = "") -> str:
    """Return the error for a missing module, with the command that installs it.

    `extra` names the extra that has the module, or several with commas. Without one, the package of that name is meant.
    """
    return f"{module} is not installed; run {install_command(f'{DISTRIBUTION}[{extra}]' if extra else module)}"


def install_command(requirement: str) -> str:
    """Return the shell command that installs a requirement, such as `pandas`, into the environment of this process.

    The command names this Python, because `pip` on the PATH often belongs to another environment. Here, the installer
    finds Quorum already installed and reads its extras. Anywhere else, it would look for Quorum on a package index.
    """
    python = _quoted(sys.executable)
    requirement = _quoted(requirement)
    if find_spec("pip"):
        return f"{python} -m pip install {requirement}"
    installer = "uv pip install --python {}" if _is_made_by_uv() else "pip --python {} install"
    return f"{installer.format(python)} {requirement}"


def _is_made_by_uv() -> bool:
    settings = Path(sys.prefix, "pyvenv.cfg")
    return settings.is_file() and any(line.startswith(b"uv =") for line in settings.read_bytes().splitlines())


def _quoted(word: str) -> str:
    """Use double quotes, which the shells of Windows understand too."""
    return f'"{word}"' if any(each in word for each in " []'()&") else word
