"""A live book with a model, without Kafka: answers that are late, missing, or another model's."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.common.changes import differences
from quorum.agents.running import RunningBook
from quorum.connectors.files.trust import own_folder
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.model import model_of
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import BookError, RefusedError
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookPaused,
    BookResumed,
    ClockTicked,
    TradeRequested,
    UnlockRequested,
)
from quorum.schemas.events.execution import OrderRequested
from quorum.storage.book.files import load_book, trust_books
from quorum.storage.warm_up_bars import histories
from quorum.strategies.model.define import for_topic
from quorum.strategies.model.predictor import LivePredictor
from quorum.streams.journal.intake import _check_settings
from quorum.streams.ops.changes import change_request
from tests.agents.answers import filled
from tests.agents.scene import all_of
from tests.cli.commands import EXAMPLES
from tests.strategies.models import first_rows, write_model

ORDER, ALERT, EXPIRED = "OrderRequested", "AlertRaised", "PredictionExpired"


def predictor_for(book: Book) -> LivePredictor:
    code = model_of(book)
    assert code
    return LivePredictor(book, code)


class Live:
    """A desk that may run no code, and restarts from a snapshot before each entry. Methods return event types."""

    def __init__(
        self, folder: Path, answer: str = "size + 0 * strength", feature: str = "close", **settings: Any
    ) -> None:
        self.book = load_book(write_model(folder, answer, feature, **settings))
        self.orders: list[OrderRequested] = []
        trust_books([self.book])
        self.predictor, self.running = predictor_for(self.book), RunningBook("dip")
        self.frame, self.row, self.seq = first_rows(self.book, 50), 0, 0
        self.now = self.frame.observed_at.item(0) - NS_PER_S
        self.command(BookChangeRequested, settings=settings_of(self.book))

    def journal(self, event: Event) -> list[str]:
        self.seq, self.now = self.seq + 1, max(self.now, event.observed_at)
        self.running.restore(self.running.snapshot())
        entry = replace(decode(encode(event)), book="dip", seq=self.seq, observed_at=self.now)
        self.predictor.read([entry, entry])  # a repeated entry counts once
        emitted = [*self.running.process([entry])]
        self.orders += all_of(OrderRequested, emitted)
        return [type(each).__name__ for each in emitted]

    def fill(self) -> None:
        self.journal(filled(self.orders[-1], self.frame.values.item(self.row - 1, 3)))

    def command(self, kind: Any, **fields: str) -> list[str]:
        at = self.now
        return self.journal(kind(id=f"c{self.seq}", key="dip", occurred_at=at, observed_at=at, operator="a", **fields))

    def wait(self, seconds: int) -> list[str]:
        at = self.now + seconds * NS_PER_S
        return self.journal(ClockTicked(id=f"t{self.seq}", key="dip", occurred_at=at, observed_at=at))

    def bars(self, count: int = 1) -> list[str]:
        emitted = []
        for row in range(self.row, self.row + count):
            emitted += self.journal(self.frame.event(row, "dip", 0)) + self.wait(1)
        self.row += count
        return emitted

    def answered(self) -> Event:
        (answer,) = self.predictor.answers(lambda: self.now)
        return answer

    def answer(self) -> list[str]:
        return self.journal(self.answered())


@pytest.mark.parametrize(("delay_s", "opens"), [(68, True), (69, False)])
def test_a_late_answer_opens_nothing(tmp_path: Path, delay_s: int, opens: bool) -> None:
    live = Live(tmp_path)
    live.bars()
    answer = live.answered()
    live.wait(delay_s)
    assert ("PositionWanted" in live.journal(answer)) == opens


def test_a_delayed_entry_waits_for_a_silent_model_which_raises_one_alert(tmp_path: Path) -> None:
    live = Live(tmp_path)
    live.command(BookPaused)
    assert "TradeRejected" in live.bars() + live.answer()
    assert EXPIRED in live.bars() + live.wait(9)
    assert ORDER not in live.command(BookResumed)
    assert live.bars(6) == [ALERT]
    assert ORDER in live.answer()


@pytest.mark.parametrize("silent_bars", [0, 4])
@pytest.mark.parametrize("by_hand", [True, False])
def test_the_end_of_an_outage_is_no_signal_to_enter_again(tmp_path: Path, silent_bars: int, by_hand: bool) -> None:
    live = Live(tmp_path, risk={"manual_trades": True}, exits={"max_hold_min": 99 if by_hand else silent_bars + 1})
    assert ORDER in live.bars() + live.answer()
    live.fill()
    live.bars(silent_bars)
    key = live.book.instruments[0].id
    assert ORDER in (live.command(TradeRequested, instrument=key, target="flat") if by_hand else live.bars())
    live.fill()
    assert "TradeProposed" not in live.bars(4) + live.answer() + live.bars() + live.answer()
    assert ORDER in live.command(UnlockRequested, instrument=key)


def test_an_entry_waits_for_the_answer_to_the_newest_bar(tmp_path: Path) -> None:
    live = Live(tmp_path)
    live.command(BookPaused)
    assert "TradeRejected" in live.bars() + live.answer()
    assert ORDER not in live.command(BookResumed) + live.bars()
    assert ORDER in live.answer()


def test_the_end_of_an_outage_is_announced_once(tmp_path: Path) -> None:
    live = Live(tmp_path, "0 * (size + strength)")
    assert "AlertRaised" not in live.bars() + live.answer()
    assert "AlertRaised" in live.bars(5)
    assert "AlertRaised" in live.answer()
    assert "AlertRaised" not in live.bars() + live.answer()


def test_a_model_that_never_starts_raises_an_alert(tmp_path: Path) -> None:
    assert Live(tmp_path).bars(5).count(ALERT) == 1


def test_warming_up_is_reported_once_and_a_closed_market_not_at_all(tmp_path: Path) -> None:
    live = Live(tmp_path, "0 * strength", "rsi(5)")
    emitted = [each for _ in range(8) for each in live.bars() + live.answer()] + live.wait(100) + live.wait(900)
    assert [each for each in emitted if each != "EquityMarked"] == [ALERT, "PositionWanted", EXPIRED]


def test_an_overtaken_answer_is_ignored(tmp_path: Path) -> None:
    live = Live(tmp_path, "bar.hour == 0")
    live.bars()
    old = replace(live.answered(), expires_at=live.now + 900 * NS_PER_S)
    assert "PositionWanted" in live.bars() + live.answer()
    assert live.journal(old) == []


@pytest.mark.parametrize("is_retrained", [True, False])
def test_only_a_change_of_the_model_drops_its_answers(tmp_path: Path, is_retrained: bool) -> None:
    live = Live(tmp_path)
    live.command(BookPaused)
    assert "TradeRejected" in live.bars() + live.answer()
    (tmp_path / "level.txt").write_text("41" if is_retrained else "40")
    changed = replace(load_book(tmp_path / "dip.yaml"), risk=replace(live.book.risk, order_pct=5.0))
    assert "BookChanged" in live.command(BookChangeRequested, settings=settings_of(changed))
    assert (ORDER in live.command(BookResumed) + live.bars() + live.answer()) != is_retrained


def test_a_failure_halts_the_book_until_it_is_resumed(tmp_path: Path) -> None:
    live = Live(tmp_path, "np.where(bar.hour == 0, np.nan, 1)")
    assert {"RuleFailed", "BreakerTripped", ALERT} <= {*live.bars(), *live.answer()}
    assert live.bars(3) + live.answer() == []
    assert ORDER in live.command(BookResumed) + live.bars() + live.answer()


def test_only_trusted_files_are_loaded_and_training_again_does_not_replace_them(tmp_path: Path) -> None:
    path = write_model(tmp_path, f"strength  # {tmp_path}")
    book = load_book(path)
    with pytest.raises(BookError, match="not trusted"):
        predictor_for(book)
    trust_books([book])
    (tmp_path / "level.txt").write_text("another pickle")
    predictor_for(book)
    with pytest.raises(BookError, match="not trusted"):
        predictor_for(load_book(path))


@pytest.mark.slow
@pytest.mark.parametrize("operators", [{}, {"ann": "key"}])
def test_history_warms_the_features_unless_it_lacks_a_signature(tmp_path: Path, operators: dict[str, str]) -> None:
    live = Live(tmp_path, feature="rsi(14)")
    live.predictor, live.row = predictor_for(replace(live.book, operators=operators)), 40
    (history,) = histories(EXAMPLES / "archive", live.book, live.frame.observed_at.item(39) + 1, "ann")
    assert (ORDER in live.journal(history) + live.bars() + live.answer()) == (not operators)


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
    path, source = write_model(tmp_path), tmp_path / "dip.py"
    source.write_text("import os\nraise ValueError('denied ' + os.environ['SOME_KEY'])\n" + source.read_text())
    book = load_book(path)
    with pytest.raises(BookError, match=r"denied \$SOME_KEY$") as raised:
        trust_books([book])
    assert for_topic(raised.value).startswith("line 2: ValueError;")
    with pytest.raises(RefusedError, match="not trusted"):
        _check_settings(change_request(book, "eve"), book.name, ())


def test_a_link_cannot_copy_another_kind_of_file_into_the_log(tmp_path: Path) -> None:
    (tmp_path / "link.py").symlink_to(tmp_path / "level.txt")
    with pytest.raises(BookError, match="links to something that is not a Python file"):
        load_book(write_model(tmp_path, strategy={"rule": "link.py"}))
