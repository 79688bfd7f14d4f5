"""The commands of docs/tutorial.md work in their order, in a new clone."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.cli.commands import EXAMPLES, ROOT, quorum


@pytest.mark.slow
def test_every_command_succeeds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = (ROOT / "docs" / "tutorial.md").read_text("utf-8")
    shutil.copytree(EXAMPLES / "archive", tmp_path / "examples" / "archive")
    monkeypatch.chdir(tmp_path)
    commands = re.findall(r"^\$ quorum (.+)", page, re.MULTILINE)
    assert len(commands) == page.count("\n$ ") > 5
    for command in commands:
        result = quorum(*shlex.split(command))
        assert result.code == 0, (command, result)
    assert [path for path in re.findall(r"`(runs/[^`]+)`", page) if not Path(path).exists()] == []

    orders = Path("runs/first/log/orders.jsonl")
    orders.write_text(orders.read_text().replace('"quantity":"', '"quantity":"1', 1))
    assert "orders.jsonl" in quorum("audit", "runs/first").err
