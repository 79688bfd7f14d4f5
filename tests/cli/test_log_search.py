"""A command reaches the running book of that name, wherever it runs. If two have the name, it asks."""

import json
import os
import re
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from io import StringIO
from pathlib import Path
from threading import Event
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from quorum.cli import log_search
from quorum.cli.commands import _log_option, all_commands
from quorum.files.user_folders import add_books_folder_to_user_index
from quorum.schemas.events.control import BookRetirementRequested, KillSwitchPulled
from quorum.streams.hosting.book_conflicts import remember_kafka
from quorum.streams.transports.embedded.log import EmbeddedLog
from tests.support.api.serving import serving
from tests.support.cli.commands import ROOT, CommandResult, quorum, refusal
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

NAME = BOOK.name
KILL = "control", "kill", NAME, "--yes", "--wait", "0"
COMMANDS = all_commands()
VALUES = {
    "INSTRUMENT": BOOK.instruments[0].id,
    "SIDE": "flat",
    "LIMIT=NUMBER...": "order_pct=1",
    "--price": "1",
    "--out": "out",
}
"""Values of required parameters. Any other one accepts a word."""
BY_OTHER_WORDS = {
    ("books", "apply"): ["book.yaml", "--dry-run"],
    ("venue", "check"): ["--reconcile", NAME],
    ("serve",): ["--book", NAME],
}
"""Arguments of the commands that address a live book without a parameter called BOOK."""
OF_ALL_BOOKS = ("status",), ("ops", "letters")


def takes_a_book(parameter) -> bool:
    return "BOOK" in (parameter.metavar or "").split("|") and parameter.name != "confirm"  # that repeats a file's name


def arguments_of(path: tuple[str, ...]) -> list[str]:
    """Return a command line that addresses the book, and waits for nothing."""
    words = []
    for parameter in COMMANDS[path].params:
        option = [word for word in parameter.opts[:1] if word.startswith("--")]
        if takes_a_book(parameter):
            words += [*option, NAME]
        elif parameter.required:
            words += [*option, VALUES.get(option[0] if option else parameter.metavar, "word")]
        elif option in (["--yes"], ["--wait"]):
            words += ["--wait=0"] if option == ["--wait"] else option
    return [*path, *BY_OTHER_WORDS.get(path, words)]


OF_ONE_BOOK = [path for path, x in COMMANDS.items() if path in BY_OTHER_WORDS or any(map(takes_a_book, x.params))]


@pytest.fixture(autouse=True)
def _workspace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUM_PAPER_DIR")
    monkeypatch.setattr("quorum.api.server.server_of", Mock())
    monkeypatch.setattr("quorum.cli.serve.SERVE_PORT", 0)
    Path("book.yaml").write_text(f"name: {NAME}\ninstruments: [{{id: A/USD@x}}]", encoding="utf-8")


@contextmanager
def running_elsewhere() -> Iterator[Rig]:
    """Run the book as from another shell, which has set QUORUM_PAPER_DIR."""
    with patch.dict(os.environ, QUORUM_PAPER_DIR=str(Path("elsewhere").absolute())), running(now=time.time_ns()) as rig:
        add_books_folder_to_user_index()
        del os.environ["QUORUM_PAPER_DIR"]
        yield rig


def stale_log() -> str:
    with running() as rig:
        return rig.log.address


@pytest.fixture
def silent_broker(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setattr("quorum.streams.transports.kafka.cluster.ABSENT_TIMEOUT_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def logs_opened_by(*words: str) -> tuple[list[str], CommandResult]:
    with patch.object(log_search, "open_log", wraps=log_search.open_log) as opening:
        result = quorum(*words)
    return [call.args[0] for call in opening.call_args_list], result


def is_killed(rig: Rig) -> bool:
    rig.now = time.time_ns()
    rig.turn()
    return bool(rig.entries(KillSwitchPulled))


def check_finds_the_book(path: tuple[str, ...]) -> None:
    words = arguments_of(path)
    stale = stale_log()
    with running_elsewhere() as rig:
        opened, result = logs_opened_by(*words)
        assert opened == [rig.log.address], result
        assert logs_opened_by(*words, "--log", stale)[0] == [stale]

        # A folder that is stated is never passed over, nor used while the book runs only elsewhere.
        with patch.dict(os.environ, QUORUM_PAPER_DIR=str(Path(stale).parent)):
            opened, result = logs_opened_by(*words)
            assert (opened, result.code) == ([], 2)
            assert f"--log {stale} or --log {rig.log.address}" in result.err
            with EmbeddedLog(Path(stale)).store.owned():
                assert logs_opened_by(*words)[0] == [stale]

        with EmbeddedLog(Path(stale)).store.owned():
            opened, result = logs_opened_by(*words)
    assert (opened, result.code) == ([], 2)
    assert f"--log {stale} or --log {rig.log.address}" in result.err


@pytest.mark.parametrize("path", OF_ONE_BOOK, ids=" ".join)
def test_every_command_finds_the_running_book_and_does_not_guess_between_two(path: tuple[str, ...]) -> None:
    check_finds_the_book(path)


def test_a_command_with_a_search_of_its_own_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.cli.live.books.log_of", EmbeddedLog.of)
    with pytest.raises(AssertionError):
        check_finds_the_book(("books", "backup"))


@pytest.mark.parametrize("path", OF_ALL_BOOKS, ids=" ".join)
def test_a_list_of_all_books_reads_every_folder(path: tuple[str, ...]) -> None:
    stale = stale_log()
    with running_elsewhere() as rig:
        assert logs_opened_by(*path)[0] == [stale, rig.log.address]
        assert logs_opened_by(*path, "--log", "elsewhere")[0] == [rig.log.address]


def test_only_the_search_opens_a_log_and_every_command_that_uses_it_is_tested() -> None:
    sources = {path.relative_to(ROOT / "quorum/cli"): path.read_text() for path in (ROOT / "quorum/cli").rglob("*.py")}
    opening = {str(path) for path, text in sources.items() if re.search(r"(Embedded|Kafka)Log(\(|\.of|\.all)", text)}
    starting = {"live/kafka_logins.py", "real_money.py"}  # they know where their book will run
    assert opening == {"log_search.py", *starting}
    with_option = {path for path, command in COMMANDS.items() if _log_option() in command.params}
    assert with_option == {*OF_ONE_BOOK, *OF_ALL_BOOKS}


def test_a_kill_reaches_the_book_beside_it_while_kafka_is_silent(
    silent_broker: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", silent_broker)
    with running(now=time.time_ns()) as rig:
        assert "Kafka could not be asked" in quorum(*KILL).err
        assert is_killed(rig)
        status = quorum("status", "--json")
    assert "Kafka could not be asked" in status.err
    assert [book["book"] for book in json.loads(status.out)["books"]] == [NAME]


def test_a_kill_does_not_wait_for_a_client_that_hangs(silent_broker: str, monkeypatch: pytest.MonkeyPatch) -> None:
    released = Event()
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", silent_broker)
    monkeypatch.setattr(log_search, "HURRIED_S", 0.0)
    monkeypatch.setattr(log_search, "_has_books", lambda _: not released.wait())
    with running(now=time.time_ns()) as rig:
        assert "Kafka could not be asked" in quorum(*KILL).err
        released.set()
        assert is_killed(rig)


def test_a_stale_log_does_not_stand_in_for_a_book_on_a_silent_cluster(silent_broker: str) -> None:
    stale = stale_log()
    remember_kafka(Mock(address=f"kafka:{silent_broker}"), [BOOK])
    result = quorum(*KILL)
    assert result.code == 2
    assert f"--log {stale} or --log kafka:{silent_broker}" in result.err


def test_brokers_in_the_option_keep_the_namespace_of_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", "staging.")
    options = "kafka:a:1", "kafka:a:1/", "kafka:a:1/other."
    namespaces = [log_search.open_log(*log_search.named_logs(option)).kafka.namespace for option in options]
    assert namespaces == ["staging.", "", "other."]


def test_a_note_without_a_namespace_adds_no_books_to_a_stated_one(monkeypatch: pytest.MonkeyPatch) -> None:
    remember_kafka(Mock(address="kafka:a:1"), [BOOK])  # as release 0.5.0 wrote it in any namespace
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", "a:1")
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", "staging.")
    assert [event_log.address for event_log in log_search.live_logs()] == ["kafka:a:1/staging."]


def test_the_login_of_one_cluster_does_not_go_to_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", "ours:1")
    monkeypatch.setenv("QUORUM_KAFKA_PASSWORD", "secret")
    assert log_search.open_log("kafka:ours:1/test.").kafka.password == "secret"
    assert log_search.open_log("kafka:theirs:1").kafka.password == ""


def test_a_terminal_is_asked_once_until_it_names_a_log(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = StringIO("3\n2\n")
    monkeypatch.setattr(answers, "isatty", lambda: True)
    monkeypatch.setattr(sys, "stdin", answers)
    with running(replace(BOOK, cash=BOOK.cash + 1)), running_elsewhere():
        shown = quorum("books", "show", NAME)
    assert (shown.code, shown.err.count("2 logs have a book")) == (0, 1)
    assert f"cash: '{BOOK.cash}'" in shown.out


def test_a_stopped_book_wins_over_a_retired_one_and_ties_with_a_stopped_one() -> None:
    stale = stale_log()
    with running_elsewhere() as rig:
        pass
    assert "2 logs have a book" in refusal("books", "show", NAME)
    with rig.log.store.owned():
        rig.restart()
        rig.command(BookRetirementRequested)
        rig.turn()
        rig.strategy.close()
    assert logs_opened_by("books", "show", NAME)[0] == [stale]


def test_status_shows_both_books_of_a_name() -> None:
    with running() as here, running_elsewhere() as there:
        status = json.loads(quorum("status", "--json").out)
    assert [book["book"] for book in status["books"]] == [NAME, NAME]
    assert status["hazards"] == [f"{NAME} is the name of a book in {here.log.address} and in {there.log.address}"]


def test_a_log_that_is_named_must_be_the_books_and_must_be_used() -> None:
    stale = stale_log()
    assert "is not the log of other" in refusal("control", "pause", "other", "--log", stale)
    assert "--log does not apply" in refusal("control", "learn", "book.yaml", "--log", stale)
    assert "--log does not apply" in refusal("why", "book.yaml", "--log", stale)


def test_the_server_follows_the_running_book_and_takes_no_command_for_two(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.api.local_books.FRESH_S", 0.0)
    stale = stale_log()
    with running_elsewhere() as rig, serving(workspace=tmp_path) as server:
        client = server.client("operate")
        url = f"/api/v1/books/live:{NAME}/commands"
        with EmbeddedLog(Path(stale)).store.owned():
            refused = client.post(url, json={"command": "kill", "reason": "test", "wait_s": 0})
            assert "several logs have a book" in refused.text
            assert "several logs have a book" in client.get("/api/v1/books").json()["problems"][0]
            assert not is_killed(rig)
        with patch.dict(os.environ, QUORUM_PAPER_DIR=str(Path(stale).parent)):
            refused = client.post(url, json={"command": "kill", "reason": "test", "wait_s": 0})
            assert refused.is_client_error
            assert not is_killed(rig)
        client.post(url, json={"command": "kill", "reason": "test", "wait_s": 0})
        assert is_killed(rig)
