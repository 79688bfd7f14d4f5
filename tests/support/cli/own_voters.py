"""Books with a user's own voter, in an empty folder."""

import json
from pathlib import Path

import pytest

from tests.support.cli.commands import quorum
from tests.support.connectors.models.own import BUY, PATIENCE_S
from tests.support.pinned import pinned
from tests.support.replay.archives import BTC

MINE = {"kind": "python", "code": "mine.py"}
IMPURE = f"""
import random
open("ran", "w").close()
def vote(question):
    return {BUY} | dict(confidence=random.random())
"""
REPLAY = ("replay", "book.yaml", "--cassette", "c", "--yes", "--out", "run", "--force", "--no-report")
TEST = ("models", "test", "book.yaml", "--within", str(PATIENCE_S))


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write_book(model: object = MINE, source: str = IMPURE, file: str = "book.yaml") -> None:
    settings = {
        "name": "own",
        "archive": "archive",
        "instruments": [{"id": BTC}],
        "analysts": {"models": ["m"], "deadline_s": PATIENCE_S},
        "consensus": {"agree": 1},
        "models": {"m": model},
    }
    Path(file).write_text(json.dumps(pinned(settings)))
    Path("mine.py").write_text(source)


def succeeds(*args: str) -> str:
    result = quorum(*args)
    assert result.code == 0, result
    return result.out
