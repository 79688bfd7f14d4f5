"""Pretends that another release has run."""

import shutil
from pathlib import Path

from tests.support.integration.session import ROOT


def other_release(folder: Path) -> Path:
    """Return a copy of the source tree that decides differently: its positions are half as large."""
    shutil.copytree(ROOT / "quorum", folder / "quorum")
    path = folder / "quorum" / "agents" / "goals" / "sizer.py"
    code = path.read_text(encoding="utf-8")
    statement = "exact(desk.order_pct())"
    assert statement in code
    path.write_text(code.replace(statement, f"{statement} / 2"), encoding="utf-8")
    return folder
