"""The settings with which `quorum paper` and `quorum live` continue a book."""

from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from quorum.cli.live.embedded import _settings, _start
from quorum.cli.live.live import _apply
from quorum.cli.live.spending import UNCHANGED
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.idle import without_idle
from quorum.schemas.errors import FeedError, QuorumError
from quorum.schemas.events.control import BookChangeRequested, RulesChanged, TradeRequested
from quorum.schemas.events.execution import CancelRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.streams.hosting.embedded import apply_settings_sent_while_down
from quorum.streams.ops.changes import Start, start_of
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.workers.sequencer.registry import loaded_registry
from tests.support.agents.builders import BTC
from tests.support.cli.commands import quorum
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

APPLIED = replace(BOOK, cash=2 * BOOK.cash, strategy=replace(BOOK.strategy, stop_atr=20.0))
TIGHT = replace(BOOK, risk=replace(BOOK.risk, order_pct=1.0))
EDITED = without_idle(replace(BOOK, strategy=replace(BOOK.strategy, rule="none")))


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as started:
        _start(started.log, restart(started, BOOK), ())
        started.apply(APPLIED)
        yield started


def restart(rig: Rig, file: Book, *failures: Exception) -> Start:
    return _settings(
        Mock(registry=loaded_registry(rig.log)), rig.log, file, Mock(side_effect=[*failures, None]), yes=False
    )


def test_the_same_file_changes_nothing(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    assert restart(rig, BOOK) == Start(APPLIED, BOOK, APPLIED, is_new_or_edited=False)
    assert "strategy.stop_atr" in capsys.readouterr().out


def test_an_edit_changes_only_its_own_setting(rig: Rig) -> None:
    expected = replace(APPLIED, strategy=replace(APPLIED.strategy, rule="none"), features=EDITED.features)
    assert restart(rig, EDITED) == Start(expected, EDITED, APPLIED)


def test_a_refused_edit_leaves_the_book_as_it_was(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    rig.open_position()
    as_it_was = Start(APPLIED, APPLIED, APPLIED, is_new_or_edited=False)
    assert restart(rig, replace(BOOK, cash=Decimal(1))) == as_it_was
    assert "paid out" in capsys.readouterr().err
    assert restart(rig, EDITED, FeedError("no such symbol")) == as_it_was


def test_a_refusal_by_the_desk_ends_only_a_new_book(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    start = restart(rig, EDITED)
    with patch("quorum.streams.ops.commands.command", return_value=CommandOutcome(refusal="no")):
        _start(rig.log, start, ())
        with pytest.raises(QuorumError):
            _start(rig.log, start._replace(running=None), ())
    assert UNCHANGED in capsys.readouterr().err
    assert restart(rig, EDITED) == start


def live(rig: Rig, file: Book) -> Book:
    """Start as `quorum live` does, and return the settings that result."""
    registry = loaded_registry(rig.log)
    with patch.object(rig.log, "publisher") as publisher:
        _apply(Mock(event_log=rig.log, registry=registry), [start_of(registry, file)], yes=True)
    for call in publisher().publish.call_args_list:
        rig.send(replace(*call.args[0], **rig.stamp()))
    rig.host.turn()
    return loaded_registry(rig.log).books[0]


def test_the_log_remembers_the_file_of_each_start(rig: Rig) -> None:
    assert live(rig, BOOK) == APPLIED
    assert live(rig, EDITED).strategy == replace(APPLIED.strategy, rule="none")
    assert "changed at start-up" in rig.entries(BookChangeRequested)[-1].reason
    assert live(rig, BOOK) == APPLIED
    live(rig, EDITED)
    rig.apply(BOOK)
    assert live(rig, EDITED) == BOOK


def test_a_file_that_was_already_applied_is_noted_and_cancels_nothing(rig: Rig) -> None:
    rig.apply(EDITED)
    rig.trade(20)
    rig.command(TradeRequested, instrument=BTC, target="long", limit_price=999.5, stop_price=900.0)
    rig.settle()
    assert live(rig, EDITED) == EDITED
    assert not rig.events(CancelRequested)
    assert live(rig, BOOK) == BOOK
    assert rig.events(CancelRequested)


def test_edits_never_undo_a_change_that_waits(rig: Rig, tmp_path: Path) -> None:
    rig.command(BookChangeRequested, settings=settings_of(TIGHT))
    assert live(rig, EDITED) == TIGHT
    assert "settings_overtaken" in [each.code for each in rig.events(AlertRaised)]
    rig.restart()
    assert live(rig, EDITED) == replace(EDITED, risk=TIGHT.risk)
    rig.audit(tmp_path / "run")


def test_paper_applies_its_edits_after_a_change_that_waits(rig: Rig) -> None:
    rig.command(BookChangeRequested, settings=settings_of(TIGHT))
    apply_settings_sent_while_down(rig.log)
    assert restart(rig, EDITED).book == replace(EDITED, risk=TIGHT.risk)


def test_the_preview_knows_a_limit_that_waits(rig: Rig, capsys: pytest.CaptureFixture[str]) -> None:
    rig.command(RulesChanged, changes={"order_pct": 2.0})
    apply_settings_sent_while_down(rig.log)
    restart(rig, TIGHT)
    assert "is 2 now, by `quorum control limits`, and becomes 1.0" in capsys.readouterr().out


def test_a_kill_that_waits_promises_no_exit(rig: Rig) -> None:
    result = quorum("control", "kill", rig.log.book, "--yes", "--wait", "0")
    assert result.code == 7
    assert "close the rest at the venue" in result.err


def test_an_unreadable_file_hides_no_settings(rig: Rig) -> None:
    rig.command(BookChangeRequested, settings=settings_of(TIGHT), file=b"junk")
    rig.host.turn()
    assert live(rig, BOOK) == TIGHT


def test_applying_edits_keeps_other_changes_and_shows_limits_in_force(rig: Rig, tmp_path: Path) -> None:
    rig.command(RulesChanged, changes={"order_pct": 0.5})
    rig.host.turn()
    assert "# risk.order_pct is 0.5 now" in quorum("books", "show", BOOK.name).out
    (file := tmp_path / "book.yaml").write_text(settings_of(TIGHT), encoding="utf-8")
    shown = quorum("books", "apply", file, "--edits", "--yes", "--reason", "x", "--wait", "0").out
    assert "is 0.5 now, by `quorum control limits`, and stays so" in shown
    apply_settings_sent_while_down(rig.log)
    assert loaded_registry(rig.log).books == (replace(APPLIED, risk=TIGHT.risk),)
