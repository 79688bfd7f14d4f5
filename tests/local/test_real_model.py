"""A real language model votes through llama.cpp. What it votes may differ between machines, and is not tested."""

import json
import os
from collections import Counter
from pathlib import Path
from statistics import median

import pytest
from msgspec.structs import replace

from quorum.books.files import load_book
from quorum.connectors.models.probe import question_of
from quorum.connectors.voters import Failure
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.events.verdicts import InstructionPart, VerdictFailed, VerdictGiven
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.connectors.models.own import voter_of

pytest.importorskip("convert_hf_to_gguf", reason="`make local-model` builds an environment for the real model")


def write_book(folder: Path, weights: Path) -> Path:
    """Write a book whose fallback is the local model, and whose other voter never answers."""
    (folder / "down.py").write_text("def vote(question): raise ConnectionError")
    settings = {
        "name": "local",
        "archive": str(EXAMPLES / "archive"),
        "instruments": [{"id": "BTC/USD@synthetic"}],
        "models": {
            "m": {"kind": "local", "weights": str(weights)},
            "down": {"kind": "python", "code": "down.py"},
        },
        "analysts": {"models": ["down", "m"], "every_min": 60, "on_news": False, "deadline_s": 600},
        "consensus": {"agree": 2, "fallback": "m"},
        "budget": {"per_day_usd": 0},
    }
    (folder / "book.yaml").write_text(json.dumps(settings))
    return folder / "book.yaml"


def test_the_model_decides_as_the_fallback_and_an_audit_does_not_need_it(
    tmp_path: Path, weights: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    link = tmp_path / "model.gguf"
    run = tmp_path / "run"
    link.symlink_to(weights)
    options = ("--to", "2024-01-01T02:30", "--cassette", tmp_path / "c", "--out", run, "--no-report")
    cpu_s = os.times().children_user
    result = quorum("replay", write_book(tmp_path, link), *options)
    cpu_s = os.times().children_user - cpu_s
    assert result.code == 0, result
    assert {failure.model for failure in RunDir(run).events(JOURNAL, VerdictFailed)} == {"down"}
    given = list(RunDir(run).events(JOURNAL, VerdictGiven))
    assert len(given) == 3
    sides = [verdict for verdict in given if verdict.action != "HOLD" or verdict.confidence]
    assert (run / "log" / "signals.jsonl").read_text().count('"fallback":true') == len(sides)
    link.unlink()
    assert quorum("audit", run).code == 0
    first, *others = (verdict.latency_ms / 1000 for verdict in given)
    votes = dict(Counter(verdict.action for verdict in given))
    seconds = f"{median(others):.1f} s per answer, {first:.1f} s for the first"
    with capfd.disabled():
        print(f"\n{seconds}; {cpu_s / len(given):.1f} CPU s per answer, loading included; votes: {votes}")  # noqa: T201


def test_a_question_that_does_not_fit_the_context_is_refused(tmp_path: Path, weights: Path) -> None:
    book = load_book(write_book(tmp_path, weights))
    long = replace(question_of(book, 600), prompt=(InstructionPart(text="1 " * 6000),))
    with voter_of(book) as voter:
        said = voter.answer(long, 600).said
    assert isinstance(said, Failure)
    assert (said.reason, "context size" in said.detail) == ("refused", True)


def test_a_damaged_file_is_a_failure(tmp_path: Path) -> None:
    (tmp_path / "a.gguf").write_bytes(b"GGUF and nothing else")
    book = write_book(tmp_path, tmp_path / "a.gguf")
    assert "llama.cpp cannot load it" in quorum("models", "test", book, "--model", "m", "--within", "600").out
