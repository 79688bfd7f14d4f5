"""A live book with a model, without Kafka: answers that are late, missing, or another model's."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.policy.setting_changes import differences
from quorum.books.files import load_book, trust_books
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.errors import BookError, RefusedError
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookPaused,
    BookResumed,
    TradeRequested,
    UnlockRequested,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.strategies import runtime
from quorum.strategies.host.errors import for_topic
from quorum.strategies.host.host import CodeHost
from quorum.strategies.runtime import _check_warm_up
from quorum.streams.ops.changes import change_request
from quorum.streams.ops.warm_up_bars import histories
from quorum.streams.workers.sequencer.intake import _check_settings
from quorum.user_code.trust import own_folder
from tests.support.agents.answers import filled
from tests.support.agents.scene import Scene, all_of, kinds
from tests.support.cli.commands import EXAMPLES
from tests.support.strategies.live import LiveBook
from tests.support.strategies.models import first_rows, write_model

ORDER = "OrderRequested"
ALERT = "AlertRaised"


def host_for(book: Book) -> CodeHost:
    return CodeHost(Desk(book), runtime.live())


class Live:
    """A live book with a model, on the sample archive. Methods return event types."""

    def __init__(
        self, folder: Path, answer: str = "size + 0 * strength", feature: str = "close", **settings: Any
    ) -> None:
        self.book = load_book(write_model(folder, answer, feature, **settings))
        trust_books([self.book])
        self.frame = first_rows(self.book, 50)
        self.row = 0
        self.live = LiveBook(self.book, self.frame.observed_at.item(0) - NS_PER_S)

    def journal(self, event: Event) -> list[str]:
        return kinds(self.live.journal(event))

    def fill(self) -> None:
        self.journal(filled(all_of(OrderRequested, self.live.emitted)[-1], self.frame.values.item(self.row - 1, 3)))

    def command(self, kind: Any, **fields: str) -> list[str]:
        return kinds(self.live.command(kind, **fields))

    def wait(self, seconds: int) -> list[str]:
        return kinds(self.live.wait(seconds))

    def bars(self, count: int = 1) -> list[str]:
        emitted = []
        for row in range(self.row, self.row + count):
            emitted += self.journal(self.frame.event(row, "dip", 0)) + self.wait(1)
        self.row += count
        return emitted

    def answered(self) -> Event:
        (answer,) = self.live.follower.answers(self.live.now)
        return answer

    def answer(self) -> list[str]:
        return kinds(self.live.answer())


@pytest.mark.parametrize(("later_bars", "opens"), [(0, True), (1, False)])
def test_a_late_answer_opens_nothing(tmp_path: Path, later_bars: int, opens: bool) -> None:
    live = Live(tmp_path)
    live.bars()
    answer = live.answered()
    assert (ORDER in live.wait(58) + live.bars(later_bars) + live.journal(answer)) == opens


def test_a_delayed_entry_waits_for_a_silent_model_which_raises_one_alert(tmp_path: Path) -> None:
    live = Live(tmp_path)
    live.command(BookPaused)
    assert "TradeRejected" in live.bars() + live.answer()
    assert ORDER not in live.bars() + live.wait(9) + live.command(BookResumed)
    emitted = live.bars(6)
    assert (emitted.count(ORDER), emitted.count(ALERT)) == (0, 1)
    assert ORDER in live.answer()


@pytest.mark.parametrize("silent_bars", [0, 4])
@pytest.mark.parametrize("by_hand", [True, False])
def test_the_end_of_an_outage_is_no_signal_to_enter_again(tmp_path: Path, silent_bars: int, by_hand: bool) -> None:
    live = Live(tmp_path, risk={"manual_trades": True}, exits={"max_hold_min": 99 if by_hand else silent_bars + 1})
    assert ORDER in live.bars() + live.answer()
    live.fill()
    live.bars(silent_bars)
    key = live.book.instruments[0].id
    assert ORDER in (
        live.command(TradeRequested, instrument=key, target="flat")
        if by_hand
        else live.bars() + live.wait(0 if silent_bars else 59)
    )
    live.fill()
    assert "TradeProposed" not in live.bars(4) + live.answer() + live.bars() + live.answer()
    assert ORDER in live.command(UnlockRequested, instrument=key) + live.bars() + live.answer()


def test_an_entry_waits_for_the_answer_to_the_newest_bar(tmp_path: Path) -> None:
    live = Live(tmp_path)
    live.command(BookPaused)
    assert "TradeRejected" in live.bars() + live.answer()
    assert ORDER not in live.bars() + live.command(BookResumed)
    assert ORDER in live.answer()


def test_the_end_of_an_outage_is_announced_once(tmp_path: Path) -> None:
    live = Live(tmp_path, "0 * (size + strength)")
    assert "AlertRaised" not in live.bars() + live.answer()
    assert "AlertRaised" in live.bars(5)
    assert "AlertRaised" in live.answer()
    assert "AlertRaised" not in live.bars() + live.answer()


def test_a_model_that_never_starts_raises_an_alert(tmp_path: Path) -> None:
    assert Live(tmp_path).bars(5).count(ALERT) == 1


def test_neither_warming_up_nor_a_closed_market_counts_as_silence(tmp_path: Path) -> None:
    live = Live(tmp_path, "0 * strength", "rsi(5)")
    emitted = [each for _ in range(8) for each in live.bars() + live.answer()] + live.wait(100) + live.wait(900)
    assert [each for each in emitted if each != "EquityMarked"] == ["PositionWanted"]


def test_an_overtaken_answer_is_ignored(tmp_path: Path) -> None:
    live = Live(tmp_path, "bar.time % 86_400 == 0")
    live.bars()
    old = live.answered()
    assert "PositionWanted" in live.bars() + live.answer()
    assert live.journal(old) == [ALERT]


@pytest.mark.parametrize("is_retrained", [True, False])
def test_only_a_change_of_the_model_drops_its_answers(tmp_path: Path, is_retrained: bool) -> None:
    live = Live(tmp_path)
    live.command(BookPaused)
    assert "TradeRejected" in live.bars() + live.answer()
    (tmp_path / "level.txt").write_text("41" if is_retrained else "40")
    changed = replace(load_book(tmp_path / "dip.yaml"), risk=replace(live.book.risk, order_pct=5.0))
    assert "BookChanged" in live.command(BookChangeRequested, settings=settings_of(changed))
    assert (ORDER in live.answer() + live.command(BookResumed)) != is_retrained
    assert (ORDER in live.bars() + live.answer()) == is_retrained


def test_a_failure_halts_the_book_until_it_is_resumed(tmp_path: Path) -> None:
    live = Live(tmp_path, "np.where(bar.time % 86_400 == 0, np.inf, 1)")
    assert {"BreakerTripped", ALERT} <= {*live.bars(), *live.answer()}
    assert live.bars(3) + live.answer() == []
    assert ORDER in live.command(BookResumed) + live.bars() + live.answer()


def test_only_trusted_files_are_loaded_and_training_again_does_not_replace_them(tmp_path: Path) -> None:
    path = write_model(tmp_path, f"strength  # {tmp_path}")
    book = load_book(path)
    with pytest.raises(BookError, match="not trusted"):
        host_for(book)
    trust_books([book])
    (tmp_path / "level.txt").write_text("another pickle")
    host_for(book)
    with pytest.raises(BookError, match="not trusted"):
        host_for(load_book(path))


@pytest.mark.slow
@pytest.mark.parametrize("operators", [{}, {"ann": "key"}])
def test_history_warms_the_features_unless_it_lacks_a_signature(tmp_path: Path, operators: dict[str, str]) -> None:
    book = replace(load_book(write_model(tmp_path, "size + 0 * strength")), operators=operators)
    scene = Scene(book)
    frame = first_rows(book, 50)
    (history,) = histories(EXAMPLES / "archive", book, frame.observed_at.item(39) + 1, "ann")
    assert (ORDER in kinds(scene.send(history, frame.event(40, "dip", 0)))) == (not operators)


def test_training_again_shows_as_one_change_with_the_files_digest(tmp_path: Path) -> None:
    before = load_book(write_model(tmp_path))
    (tmp_path / "level.txt").write_text("41")
    ((place, old, new),) = differences(before, load_book(tmp_path / "dip.yaml"))
    assert place == "strategy.rule"
    assert str(old) != str(new)


def test_a_model_runs_only_once_its_book_is_applied_and_its_errors_show_no_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SOME_KEY", "hunter2hunter2")
    own_folder(tmp_path)
    path = write_model(tmp_path)
    source = tmp_path / "dip.py"
    source.write_text("import os\nraise ValueError('denied ' + os.environ['SOME_KEY'])\n" + source.read_text())
    book = load_book(path)
    with pytest.raises(BookError, match=r"denied \$SOME_KEY$"):
        trust_books([book])
    with pytest.raises(BookError) as raised:
        _check_warm_up(book)  # as in the strategy's process, whose errors are published
    assert for_topic(raised.value).startswith("line 2: ValueError;")
    with pytest.raises(RefusedError, match="not trusted"):
        _check_settings(change_request(book, "eve"), book.name, ())


def test_a_link_cannot_copy_another_kind_of_file_into_the_log(tmp_path: Path) -> None:
    (tmp_path / "link.py").symlink_to(tmp_path / "level.txt")
    with pytest.raises(BookError, match="links to something that is not a Python file"):
        load_book(write_model(tmp_path, strategy={"rule": "link.py"}))
