"""The settings with which `quorum paper` continues a book."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from quorum.cli.cluster import loaded_registry
from quorum.cli.live.paper import UNCHANGED, Start, _settings, _start
from quorum.schemas.book.book import Book
from quorum.schemas.errors import FeedError, QuorumError
from quorum.streams.ops.outcome import Outcome
from tests.embedded.rig import BOOK, Rig, running

APPLIED = replace(BOOK, cash=2 * BOOK.cash, strategy=replace(BOOK.strategy, stop_atr=20.0))
EDITED = replace(BOOK, strategy=replace(BOOK.strategy, rule="none"))


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as started:
        _start(started.log, restart(started, BOOK))
        started.apply(APPLIED)
        yield started


def restart(rig: Rig, file: Book, *failures: Exception) -> Start:
    return _settings(Mock(registry=loaded_registry(rig.log)), rig.log, file, Mock(side_effect=[*failures, None]))


def test_the_same_file_changes_nothing(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    assert restart(rig, BOOK) == Start(APPLIED, BOOK, is_changed=False, is_new=False)
    assert "strategy.stop_atr" in capsys.readouterr().out


def test_an_edit_changes_only_its_own_setting(rig: Rig) -> None:
    expected = replace(APPLIED, strategy=replace(APPLIED.strategy, rule="none"))
    assert restart(rig, EDITED) == Start(expected, EDITED, is_changed=True, is_new=False)


def test_a_refused_edit_leaves_the_book_as_it_was(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    rig.open_position()
    as_it_was = Start(APPLIED, None, is_changed=False, is_new=False)
    assert restart(rig, replace(BOOK, cash=Decimal(1))) == as_it_was
    assert "paid out" in capsys.readouterr().err
    assert restart(rig, EDITED, FeedError("no such symbol")) == as_it_was


def test_a_refusal_by_the_desk_ends_only_a_new_book(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    start = restart(rig, EDITED)
    with patch("quorum.streams.ops.commands.command", return_value=Outcome(refused="no")):
        _start(rig.log, start)
        with pytest.raises(QuorumError):
            _start(rig.log, start._replace(is_new=True))
    assert UNCHANGED in capsys.readouterr().err
    assert restart(rig, EDITED) == start
