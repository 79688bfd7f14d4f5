"""A live book ends with the same position and stop, whatever has delayed or interrupted its strategy."""

from collections.abc import Sequence
from functools import cached_property

import pytest
from msgspec.structs import replace

from quorum.agents.goals.missed import MISSED
from quorum.schemas.base import Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.events.control import BookChangeRequested, BookResumed
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import StrategyWarned
from tests.support.agents.answers import accepted, canceled, filled, wants, wants_weights
from tests.support.agents.builders import BTC, ETH, at, backlog, bar, make_input, target_book
from tests.support.strategies.rules import rule_book, rule_file
from tests.support.streams.live_book import LiveBook


class Traded(LiveBook):
    """With a venue that answers at once, and fills market orders at 100."""

    @cached_property
    def _requested(self) -> dict[str, OrderRequested]:
        return {}

    def trade(self, *events: Event) -> None:
        for event in events:
            emitted = self.send(event)
            for each in emitted:
                if isinstance(each, OrderRequested):
                    self._requested[each.id] = each
                    emitted.extend(self.send(filled(each, 100) if each.order_type == "market" else accepted(each)))
                elif isinstance(each, CancelRequested):
                    emitted.extend(self.send(canceled(self._requested[each.order])))

    def held(self, key: str = BTC) -> tuple[int, Sequence[object]]:
        instrument = self.desk.instruments[key]
        stops = [x.level.price for x in instrument.orders.protective.values() if x.level and x.params.role == "stop"]
        return round(instrument.position.quantity), stops


@pytest.mark.parametrize(
    ("answers", "held"),
    [
        ("Want(1, stop=90), FLAT, Want(1, trigger=120)", (0, [])),
        ("Want(1, stop=90), FLAT, Want(1, limit=95)", (0, [])),
        ("LONG, Want(0.5, quantity=50), Want(0, limit=120)", (50, [])),
        ("LONG, Want(1, stop=95), Want(0, limit=120)", (100, [95])),
        ("FLAT, Want(1, limit=98, stop=90), Want(1, take_profit=130)", (98, [90])),
    ],
)
@pytest.mark.parametrize("is_behind", [False, True])
def test_a_backlog_loses_no_exit_and_no_stop(answers: str, held: object, is_behind: bool) -> None:
    live = Traded(rule_book(rule_file(f"return [{answers}, None][int(bar.close) - 100]")))
    live.trade(bar(1, 100.0), *[backlog(1.5, 3)] * is_behind, bar(2, 101.0), bar(3, 102.0), bar(4, 103.0))
    assert live.held() == held


def test_a_file_that_does_not_load_keeps_the_rules_state_for_the_corrected_one() -> None:
    body = "return Want(1, stop=90) if bar.close == 100 else last"
    first = rule_file(body)
    broken = rule_file(body, "x=missing")
    mended = rule_file(f"{body}  # mended")
    live = Traded(rule_book(first), [broken, mended])
    live.trade(bar(1, 100.0))
    for minute, code in (2, broken), (3, mended):
        live.trade(
            make_input(BookChangeRequested, minute, live.name, operator="ann", settings=settings_of(rule_book(code)))
        )
    assert "rule" in live.desk.breakers.restrictions
    live.trade(make_input(BookResumed, 4, live.name, operator="ann"), bar(5, 101.0))
    assert live.held() == (100, [90])


def test_a_failure_on_one_instrument_loses_no_exit_of_another() -> None:
    code = rule_file("return 1 / 0 if bar.close == 7 else {100: LONG, 99: FLAT}.get(bar.close)")
    live = Traded(rule_book(code, instruments=[BTC, ETH]))
    live.send(bar(1, 8.0), bar(1, 100.0, key=ETH), bar(2, 7.0), bar(2, 99.0, key=ETH))
    assert live.desk.instruments[ETH].goal.side == 1
    live.send(make_input(BookResumed, 3, live.name, operator="ann"))
    assert live.desk.instruments[ETH].goal.side == 0


@pytest.mark.parametrize(("stop", "in_force"), [(0, 95), (80, 95), (98, 98)])
def test_a_late_target_can_only_tighten_the_stop(stop: int, in_force: int) -> None:
    live = Traded(target_book())
    live.trade(bar(1, 100.0), replace(wants(1, "long", stop=95), bar_end=at(1)), bar(9, 100.0))
    live.trade(replace(wants(9, "long", stop=stop), bar_end=at(2)))
    assert live.held() == (100, [in_force])


def test_a_newer_target_for_one_instrument_does_not_replace_that_for_another() -> None:
    live = Traded(target_book([BTC, ETH]))
    live.trade(bar(1, 100.0), replace(wants(1, "long"), bar_end=at(1)))
    live.trade(replace(wants(2, "flat", ETH), bar_end=at(2)), replace(wants(2.1, "flat"), bar_end=at(1)))
    assert live.held() == (0, [])


def test_a_fraction_after_a_weight_adds_nothing() -> None:
    live = Traded(target_book())
    live.trade(bar(1, 100.0), *(replace(x, bar_end=at(1)) for x in (wants_weights(1, {BTC: 0.1}), wants(1.1, "long"))))
    assert live.held() == (100, [])


@pytest.mark.parametrize(
    ("answers", "is_behind", "alerts"),
    [("FLAT, LONG, FLAT", True, 1), ("FLAT, LONG, FLAT", False, 0), ("FLAT, FLAT, LONG", True, 0)],
)
def test_an_entry_that_a_backlog_has_swallowed_raises_one_alert(answers: str, is_behind: bool, alerts: int) -> None:
    live = Traded(rule_book(rule_file(f"return [{answers}, None][int(bar.close) - 100]")))
    live.trade(bar(1, 100.0), *[backlog(1.5, 3)] * is_behind, bar(2, 101.0), bar(3, 102.0), bar(4, 103.0))
    assert sum(isinstance(each, StrategyWarned) and MISSED in each.text for each in live.journal) == alerts


def test_an_entry_that_the_venue_has_not_filled_when_its_signal_ends_raises_an_alert() -> None:
    live = LiveBook(rule_book(rule_file("return LONG if bar.close == 100 else FLAT")))
    [order] = [each for each in live.send(bar(1, 100.0)) if isinstance(each, OrderRequested)]
    events = live.send(accepted(order), bar(2, 101.0)) + live.send(canceled(order))
    assert [each.code for each in events if isinstance(each, AlertRaised)] == ["entry_missed"]
