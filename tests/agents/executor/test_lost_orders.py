"""`orders` has lost the requests of working orders, and `fills` is whole."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.agents.executor import apply
from quorum.agents.executor.order_mismatches import KEEP_STOP_ADVICE
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderCanceled, OrderFilled
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged, RequestCopied
from quorum.streams.workers.desk.book_runner import BookRunner, unanswered
from quorum.streams.workers.executor.driver import compare
from quorum.streams.workers.executor.request_copies import ADVICE, RequestBackups
from quorum.streams.workers.executor.topics import history_of
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, every_kind, move_stop
from tests.support.agents.executor.owner import long, status
from tests.support.agents.executor.signing_topics import SigningTopics
from tests.support.agents.executor.world import World


@pytest.fixture(autouse=True)
def as_on_kafka(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.support.agents.executor.world.Topics", SigningTopics)


def lose(case: Case, kept: int = 0) -> Case:
    del case.orders[kept:]
    case.restart()
    case.run(90)
    return case


def uncopied(case: Case) -> Case:
    """Leave a log in which the executor has not yet copied the desk's requests."""
    case.fills[:] = [each for each in case.fills if not isinstance(each, RequestCopied)]
    case._journaled = len(case.fills)
    return case


def repeat(world: World) -> None:
    """Do what a desk does when it starts."""
    world.orders += unanswered(world.desk, world.decisions, world.fills)


def advice(case: Case) -> set[str]:
    found, _ = compare("book", case.account, case.venue, case.topics.read(), case.engine.clock)
    return {each.advice for each in found if each.halts}


@every_kind
def test_nobody_is_told_to_cancel_the_only_stop(kind: str) -> None:
    case = lose(uncopied(Case(kind).long()))
    assert {each.advice for each in case.written(DifferenceFound)} == advice(case) == {KEEP_STOP_ADVICE}
    assert case.stops() == [(2, 90)]


@every_kind
@pytest.mark.parametrize("is_moved", [False, True])
def test_the_difference_outlasts_the_stop(kind: str, is_moved: bool) -> None:
    case = Case(kind).long()
    if is_moved:
        move_stop(case)
        case.cancel("stop", "moved")
    lose(uncopied(case), 2 * is_moved)
    case.engine.cancel(*case.engine.open_orders())
    case.run(90)
    case.order("second")
    assert advice(case) == {KEEP_STOP_ADVICE}
    assert case.last("second").startswith("OrderRejected book and venue differ")


@every_kind
def test_an_exit_follows_the_cancel_and_the_book_can_trade_again(kind: str) -> None:
    case = lose(uncopied(Case(kind).long()))
    case.exit()
    case.run(90)
    case.engine.cancel(*case.engine.open_orders())
    case.run(12)
    assert (case.held(), advice(case)) == (Decimal(0), set())
    case.run(90)
    case.stop("new stop", protects="second")
    case.order("second")
    assert (case.stops(), advice(case)) == ([(2, 90)], set())


@every_kind
def test_a_stop_that_fills_ends_the_difference(kind: str) -> None:
    case = lose(uncopied(Case(kind).long()))
    case.move(80)
    case.run(90)
    assert (case.held(), advice(case)) == (Decimal(0), set())


@every_kind
@pytest.mark.parametrize("has_copies", [False, True])
def test_a_late_restore_gives_the_stop_back(kind: str, has_copies: bool) -> None:
    case = Case(kind).long() if has_copies else uncopied(Case(kind).long())
    archived = list(case.orders)
    lose(case).orders.extend(archived)
    case.restart()
    case.run(15)
    assert (len(case.engine.orders), advice(case)) == (2, set())
    case.exit()
    assert (case.held(), case.stops()) == (Decimal(0), [])


def resting(kind: str, side: str = "buy") -> Case:
    case = Case(kind)
    if side == "buy":
        case.stop()
    case.order(side=side, limit_price=Decimal(99 if side == "buy" else 101))
    return case


def canceled(case: Case) -> list[str]:
    return sorted(each.order for each in case.written(OrderCanceled))


@every_kind
@pytest.mark.parametrize("is_gone", [False, True])
def test_a_lost_entry_is_canceled_and_ends_once(kind: str, is_gone: bool) -> None:
    case = resting(kind)
    if is_gone:
        case.engine.cancel(*case.engine.open_orders())
    lose(case)
    assert (case.engine.resting, canceled(case), advice(case)) == ({}, ["entry"], set())
    case.cancel("stop")
    case.run(90)
    lose(case, 1).order("second")
    assert (case.held(), canceled(case)) == (Decimal(2), ["entry", "stop"])


@every_kind
@pytest.mark.parametrize("depth", [1, 2])
def test_what_a_lost_entry_has_filled_gets_its_stop_and_an_exit_closes_it(kind: str, depth: int) -> None:
    case = resting(kind)
    case.engine.set_price(BTC, Decimal(98), depth=Decimal(depth))
    lose(case)
    assert [(each.order, each.leaves_quantity) for each in case.written(OrderFilled)] == [("entry", Decimal(2 - depth))]
    assert {each.advice for each in case.written(DifferenceFound)} == {ADVICE}
    assert case.stops() == [(depth, 90)]
    case.move(98)
    case.exit(quantity=Decimal(depth))
    case.cancel("stop")
    assert (case.held(), case.engine.resting, canceled(case)[-1], advice(case)) == (Decimal(0), {}, "stop", set())


def test_a_lost_short_entry_is_booked_on_its_side() -> None:
    case = resting("perpetual", "sell")
    case.engine.set_price(BTC, Decimal(102), depth=Decimal(1))
    lose(case).exit(side="buy", quantity=Decimal(1))
    case.move(102)
    assert (case.held(), case.engine.resting, canceled(case)) == (Decimal(0), {}, ["entry"])


@every_kind
def test_the_rest_of_a_lost_entry_is_canceled_and_its_stop_stays(kind: str) -> None:
    case = resting(kind)
    case.move(99, "1")
    lose(case)
    assert (len(case.engine.resting), case.stops(), canceled(case)) == (1, [(1, 90)], ["entry"])


@pytest.mark.parametrize("is_amended", [False, True])
def test_a_lost_stop_is_canceled_once_its_position_is_closed(is_amended: bool) -> None:
    case = Case("perpetual").able(amends_stops=is_amended).long()
    move_stop(case)
    case.cancel("stop", "moved")
    lose(case).exit()
    case.run(15)
    assert (case.held(), case.engine.resting, advice(case)) == (Decimal(0), {}, set())


@every_kind
def test_a_lost_entry_does_not_end_while_it_may_still_arrive(kind: str) -> None:
    case = Case(kind)
    case.faults.inject("lost_before", "place")
    case.order(limit_price=Decimal(99))
    case.orders.clear()
    case.restart()
    case.run(2)
    assert not canceled(case)
    case.run(90)
    assert canceled(case) == ["entry"]


def test_an_order_that_is_repeated_behind_its_cancel_is_not_placed() -> None:
    case = Case()
    case.cancel("entry")
    case.order()
    assert (canceled(case), case.held()) == (["entry"], Decimal(0))


@every_kind
def test_a_lost_stop_that_has_filled_lacks_no_trades_after_a_restore(kind: str) -> None:
    case = Case(kind).long()
    archived = list(case.orders)
    lose(case)
    case.move(80, "1")
    case.orders.extend(archived)
    case.restart()
    case.move(80)
    case.run(90)
    assert (case.held(), case.engine.resting, advice(case)) == (Decimal(0), {}, set())
    assert [each.leaves_quantity for each in case.written(OrderFilled) if each.order == "stop"] == [1, 0]


def test_a_lost_stop_that_has_partly_filled_ends_with_its_position() -> None:
    case = lose(Case("perpetual").long())
    case.move(80, "1")
    case.engine.set_price(BTC, Decimal(80))
    case.exit(quantity=Decimal(1))
    case.run(90)
    assert (case.held(), case.engine.resting, advice(case)) == (Decimal(0), {}, set())
    assert [each.leaves_quantity for each in case.written(OrderFilled) if each.order == "stop"] == [1, 0]


def test_a_repeated_cancel_of_a_long_forgotten_order_gets_no_second_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply, "MAX_REMEMBERED_REQUESTS", 2)
    monkeypatch.setattr(apply, "MAX_REMEMBERED_ENDED", 2)
    case = Case()
    for name in "abc":
        case.order(name, limit_price=Decimal(99))
        case.cancel(name)
    case.orders += list(case.orders)
    case.run(90)
    assert canceled(case) == ["a", "b", "c"]


@every_kind
def test_a_cancel_still_counts_when_its_order_is_restored_behind_it(kind: str) -> None:
    case = resting(kind)
    archived = list(case.orders)
    case.driver = None
    case.orders.clear()
    case.cancel("entry")
    case.orders.extend(archived)
    case.restart()
    case.run(15)
    assert (case.engine.resting, canceled(case)) == ({}, ["entry"])


@every_kind
def test_a_lost_stop_that_trades_is_not_said_to_have_opened_anything(kind: str) -> None:
    case = lose(uncopied(Case(kind).long()))
    case.move(89)
    case.run(30)
    [found] = [each for each in case.written(DifferenceFound) if each.about == "trades"]
    assert (case.held(), "reduced" in found.advice) == (Decimal(0), True)


@every_kind
def test_a_lost_stop_can_be_moved_and_an_exit_needs_no_help(kind: str) -> None:
    case = lose(Case(kind).long())
    case.exit("moved", role="stop", order_type="stop", trigger_price=Decimal(95), protects="entry", replaces="stop")
    case.cancel("stop", "moved")
    assert (case.stops(), advice(case)) == ([(2, 95)], set())
    case.exit()
    assert (case.held(), case.engine.resting) == (Decimal(0), {})


def test_each_loss_is_reported_once() -> None:
    case = lose(lose(Case().long()))
    assert case.differences() == ["order"]
    case.exit()
    assert len({each.id for each in lose(case).written(DifferenceFound) if each.halts}) == 2


def test_a_lost_entry_that_max_notional_has_cut_ends() -> None:
    case = Case("perpetual")
    case.order(limit_price=Decimal(99), max_notional=Decimal(99))
    case.engine.set_price(BTC, Decimal(98))
    assert (lose(case).held(), canceled(case)) == (Decimal(1), ["entry"])


@every_kind
@pytest.mark.parametrize("unseen", ["entry", "exit", "cancel", "nothing"])
def test_a_kill_leaves_nothing_whatever_the_executor_has_not_seen(kind: str, unseen: str) -> None:
    case = Case(kind)
    case.want("long", stop_price=90.0, max_quantity=Decimal(1))
    case.run(5 * (unseen != "entry"))
    if unseen in ("exit", "cancel"):
        case.want("flat")
        case.run(int(unseen == "cancel"))
    assert any(unanswered(case.desk, case.decisions, case.fills)) == (unseen != "nothing")
    lose(case).run(600, 10)
    repeat(case)
    repeat(case)
    case.run(5)
    case.tell(KillSwitchPulled, "book", operator="ann")
    case.run(15)
    assert (case.held(), case.engine.resting, case.working()) == (Decimal(0), {}, {})
    assert len(case.engine.fills) == (0 if unseen == "entry" else 2)


@pytest.mark.parametrize("is_readable", [False, True])
def test_a_forged_copy_opens_nothing(is_readable: bool) -> None:
    case = Case()
    copier = RequestBackups("x")
    case.driver = None
    case.order()
    copier.queue(case.orders)
    [copy] = copier.take_copies(case.engine.clock())
    case.fills.append(copy if is_readable else replace(copy, request=b"{}"))
    assert not lose(case).engine.orders


@pytest.mark.parametrize("remembered", [2, apply.MAX_REMEMBERED_REQUESTS])
def test_requests_that_come_back_count_in_the_order_of_their_decisions(
    monkeypatch: pytest.MonkeyPatch, remembered: int
) -> None:
    monkeypatch.setattr(apply, "MAX_REMEMBERED_REQUESTS", remembered)
    case = Case().long()
    case.stop("raised", 92)
    case.stop("newest", 95)
    case.orders.insert(0, case.orders.pop())
    case.restart()
    case.run(15)
    assert case.stops() == [(2, 95)]


def test_a_repeat_with_an_earlier_time_does_not_replace_the_order_that_was_executed() -> None:
    case = Case().long()
    stop, entry = case.orders
    assert history_of([stop, entry, replace(entry, observed_at=1)], [], 0, 0).events == [stop, entry]


def test_a_lost_split_is_repeated_until_the_executor_has_followed_it() -> None:
    case = long()
    case.tell(CorporateActionTaken, BTC, action="dividend", per_share=0.01)
    case.tell(CorporateActionTaken, BTC, action="split", per_share=4.0)
    repeat(lose(case))
    case.run(5)
    case.transfer("BTC", 6)
    case.move(25)
    assert status(case)[:2] == (8, [(8, Decimal("22.5"))])
    repeat(case)
    assert len(case.orders) == 1


def test_a_desk_keeps_a_request_in_its_snapshot_until_the_answer() -> None:
    case = Case()
    host = BookRunner("book", case.desk.book)
    successor = BookRunner("book")
    host.feed([CorporateActionTaken(**case.envelope("split"), action="split", per_share=4.0)])
    assert successor.restore(host.to_snapshot())
    [split] = successor.unanswered
    answer = OtherHoldingChanged(**case.envelope("followed"), cause=split.id, quantity=Decimal(0), reason="action")
    successor.feed([replace(answer, seq=2)])
    assert not successor.unanswered


@pytest.mark.parametrize("field", ["cause", "book"])
def test_a_copy_of_another_request_or_book_is_ignored(field: str) -> None:
    copy = Case().long().written(RequestCopied)[0]
    assert not history_of([], [replace(copy, **{field: "other"})], 0, 0).events
