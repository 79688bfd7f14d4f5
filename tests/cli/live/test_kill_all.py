"""`kill --all` reaches every book that is meant, whatever becomes of the others."""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from quorum.files.user_folders import add_books_folder_to_user_index
from quorum.schemas.errors import LogError
from quorum.schemas.events.control import KillSwitchPulled
from quorum.streams.hosting.book_conflicts import remember_kafka
from quorum.streams.transports.embedded.log import EmbeddedLog
from tests.support.cli.commands import quorum
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

KILL_ALL = "control", "kill", "--all", "--yes"


@contextmanager
def books(*names: str) -> Iterator[list[Rig]]:
    with ExitStack() as stack:
        yield [stack.enter_context(running(replace(BOOK, name=name), now=time.time_ns())) for name in names]


def kills_sent_to(rig: Rig) -> int:
    return len(rig.events(KillSwitchPulled))


def test_all_kills_are_sent_before_any_is_awaited_and_each_gets_its_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.cli.live.kill_all.BOOKS_AT_ONCE", 1)
    await_outcome = EmbeddedLog._await_outcome
    sent_at_each_wait = []

    def run_the_book(event_log, *arguments):
        sent_at_each_wait.append(sum(map(kills_sent_to, rigs)))
        rig = next(rig for rig in rigs if rig.log.book == event_log.book)
        rig.now = time.time_ns()
        rig.turn()
        return await_outcome(event_log, *arguments)

    monkeypatch.setattr(EmbeddedLog, "_await_outcome", run_the_book)
    with books("down"):
        pass
    with books("a", "b") as rigs:
        result = quorum(*KILL_ALL)
        assert (result.code, sent_at_each_wait) == (0, [2, 2])
        assert all(rig.entries(KillSwitchPulled) and rig.log.address in result.out for rig in rigs)
    assert len(result.out.splitlines()) == 3


def test_a_log_that_fails_and_a_silent_cluster_keep_the_kill_from_no_other_book(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("quorum.streams.transports.kafka.cluster.ABSENT_TIMEOUT_S", 0.1)
    submit = EmbeddedLog.submit

    def fail_for_a(event_log, command):
        if command.key == "a":
            raise LogError("the disk is full")
        return submit(event_log, command)

    monkeypatch.setattr(EmbeddedLog, "submit", fail_for_a)
    with socket.create_server(("127.0.0.1", 0)) as listener, books("a", "b") as rigs:
        silent = f"kafka:127.0.0.1:{listener.getsockname()[1]}"
        remember_kafka(Mock(address=silent), [BOOK])
        result = quorum(*KILL_ALL, "--wait", "0")
        assert (result.code, list(map(kills_sent_to, rigs))) == (LogError.exit_code, [0, 1])
        assert silent in result.err


def test_only_the_stated_folder_is_killed_and_nothing_without_consent(tmp_path: Path) -> None:
    with ExitStack() as stack:
        with patch.dict(os.environ, QUORUM_PAPER_DIR=str(tmp_path)):
            rigs = stack.enter_context(books("there"))
            add_books_folder_to_user_index()
        rigs += stack.enter_context(books("here"))
        add_books_folder_to_user_index()

        for words in ["--all"], ["--yes"], ["here", "--all", "--yes"]:
            assert quorum("control", "kill", *words).code == 2
        assert list(map(kills_sent_to, rigs)) == [0, 0]

        assert rigs[0].log.address in quorum(*KILL_ALL, "--wait", "0").err
        assert list(map(kills_sent_to, rigs)) == [0, 1]
        with patch.dict(os.environ, QUORUM_PAPER_DIR=""):
            quorum(*KILL_ALL, "--wait", "0")
        assert list(map(kills_sent_to, rigs)) == [1, 2]
