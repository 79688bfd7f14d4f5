"""Voters of your own in every command, and the examples of docs/voting.md."""

import subprocess
import sys
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from quorum.agents.policy.setting_changes import differences
from quorum.books.files import load_book
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.book.code import Code
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.user_code.trust import is_trusted, may_run_live
from tests.support.cli.commands import EXAMPLES, ROOT, quorum, refusal
from tests.support.cli.own_voters import IMPURE, MINE, REPLAY, TEST, _in_an_empty_folder, succeeds, write_book
from tests.support.connectors.models.own import book_with
from tests.support.replay.cassettes import bars

__all__ = ["_in_an_empty_folder"]


@pytest.mark.slow
def test_an_impure_voter_is_asked_once_per_version_of_its_file_and_never_by_an_audit() -> None:
    bars(Path("archive"), 300)
    write_book()
    assert "add --cassette DIR" in refusal("replay", "book.yaml")
    assert succeeds("models", "record", "book.yaml", "--cassette", "c").startswith(
        "20 questions answered by 20 calls for $0.0"
    )
    Path("ran").unlink()
    succeeds(*REPLAY)
    assert len({verdict.confidence for verdict in RunDir(Path("run")).events(JOURNAL, VerdictGiven)}) > 10
    succeeds("audit", "run")
    Path("c").rename("moved")
    assert "is gone" in "".join(quorum("audit", "run")[1:])
    assert "is never run" in refusal("replay", "run/book.json", "--cassette", "c", "--archive", "archive")
    sweep = ("sweep", "book.yaml", "--cassette", "moved", "--vary", "risk.order_pct=5,10", "--workers", "1")
    succeeds(*sweep)
    assert not Path("ran").exists()
    write_book(source=f"{IMPURE}# changed")
    succeeds(*sweep)
    assert Path("ran").exists()
    assert not is_trusted(load_book(Path("book.yaml")).code[0])


@pytest.mark.slow
def test_a_replay_reports_exceptions_and_journals_them_as_failures() -> None:
    bars(Path("archive"), 100)
    write_book(source="def vote(question): 1 / 0")
    assert "mine.py, line 1: ZeroDivisionError" in quorum(*REPLAY).err
    assert set(map(type, RunDir(Path("run")).events(JOURNAL, VerdictGiven, VerdictFailed))) == {VerdictFailed}


@pytest.mark.parametrize(
    ("model", "source", "reason"),
    [
        (MINE | {"code": msgspec.to_builtins(Code.of("mine.py", IMPURE))}, IMPURE, "is never run"),
        (MINE | {"code": "other.py"}, "", "other.py: no such file"),
        (MINE | {"kind": "trend"}, "", "applies only to a model of kind python"),
        (MINE, "\ndef vote(", "mine.py, line 2"),
        (MINE, "def answer(question): pass", "has no function `vote`"),
        ({"kind": "python"}, "", "is required: the path of a file"),
        ({"kind": "local"}, "", "is required: the path of a file"),
        ({"kind": "local", "weights": "a.gguf"}, "", "a.gguf: no such file"),
        ({"kind": "local", "weights": "mine.py"}, "", "is not a GGUF file"),
        ({"kind": "local", "weights": "mine.py"}, "GGUF", '[local]"'),
    ],
)
def test_mistakes_get_one_sentence(model: object, source: str, reason: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "xllamacpp", None)
    write_book(model, source)
    assert reason in refusal(*TEST)
    assert not Path("ran").exists()


def test_the_book_of_a_run_cannot_name_a_file_next_to_it() -> None:
    write_book(file="book.json")
    assert "is never run" in refusal("models", "test", "book.json")


@pytest.mark.parametrize("command", ["live", "ops worker gateway", "books apply", "books apply --dry-run"])
@pytest.mark.slow
def test_commands_that_run_a_book_allow_its_files_without_keys(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    import_module("quorum.streams.hosting.worker_process")  # first, so that no module imports a mock and keeps it
    import_module("quorum.streams.ops.changes")
    for name in (
        "cli.live_connection.cluster",
        "streams.transports.kafka.admin.create_topics",
        "streams.transports.kafka.topic_check.refuse_first_start",
        "streams.kafka_log.KafkaLog.admit",
        "streams.supervisor.monitoring.logs.configure",
    ):
        monkeypatch.setattr(f"quorum.{name}", Mock())
    monkeypatch.setattr("quorum.streams.ops.changes.Start.requests", Mock(return_value=[]))
    monkeypatch.setattr("quorum.streams.workers.sequencer.registry.Registry.load", Mock())
    monkeypatch.setattr("quorum.streams.hosting.recovery.lost_books", Mock(return_value=[]))
    monkeypatch.setattr("quorum.cli.live.books.changes_of", Mock(return_value=[]))
    monkeypatch.setattr(
        "quorum.streams.supervisor.shutdown.stop_on_signal", Mock(side_effect=QuorumError("would run now"))
    )
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:1")
    write_book()
    Path("archive").mkdir()
    assert quorum(*command.split(), "book.yaml").err in ("", "quorum: would run now\n")
    assert not is_trusted(Code.of("mine.py", IMPURE))
    assert may_run_live(Code.of("mine.py", IMPURE)) == (command != "books apply --dry-run")
    assert not Path("ran").exists()


def test_a_changed_file_is_shown_by_its_digest() -> None:
    assert [path for path, _, _ in differences(book_with("a"), book_with("b"))] == ["models.m.code"]


@pytest.mark.slow
def test_the_example_function_answers() -> None:
    write_book(MINE | {"code": str(EXAMPLES / "voter.py")})
    assert "answers (HOLD, confidence 0.5)" in succeeds(*TEST)


@pytest.mark.slow
def test_the_example_server_answers() -> None:
    free = {"usd_per_million_prompt_tokens": 0, "usd_per_million_reply_tokens": 0}
    with subprocess.Popen([sys.executable, EXAMPLES / "voter_server.py", "0"], stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout is not None
            endpoint = server.stdout.readline().decode().strip()
            write_book({"kind": "openai", "model_id": "rsi-1", "endpoint": endpoint, **free})
            assert "answers (HOLD, confidence 0.6)" in succeeds(*TEST)
        finally:
            server.kill()


def test_the_docs_show_the_example_as_it_is() -> None:
    code = (EXAMPLES / "voter.py").read_text().partition("\n")[2].strip()
    assert code in (ROOT / "docs" / "voting.md").read_text()
