"""Whoever can write to `fills`, but lacks the account's secret, changes nothing at the venue."""

from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.executor import apply
from quorum.agents.executor.order_mismatches import KEEP_STOP_ADVICE
from quorum.connectors.venues.credentials import Credentials, signing_secret
from quorum.schemas.base import Event
from quorum.schemas.codec import UPCASTERS, encode
from quorum.schemas.errors import KafkaError, SecretError
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import (
    REMOVED,
    CancelRequested,
    OrderCanceled,
    OrderFilled,
    PositionAdjusted,
    ReleaseRequested,
)
from quorum.schemas.events.placements import DifferenceFound, PlacementChanged, PlacementStarted, RequestCopied
from quorum.schemas.topics import FILLS, TOPIC_OF
from quorum.streams.workers.executor.signatures import Signer
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case, every_kind
from tests.support.agents.executor.signing_topics import SigningTopics
from tests.support.agents.executor.world import ACCOUNT
from tests.support.schemas.samples import sparse

OTHER = Signer("x", "another secret")


@pytest.fixture(autouse=True)
def as_on_kafka(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.support.agents.executor.world.Topics", SigningTopics)


def like(case: Case, model: Event, **fields: Any) -> Event:
    unsigned = {"signature": ""} if hasattr(model, "signature") else {}
    return replace(model, **case.envelope("forged") | unsigned | fields, book="book")


def copy(case: Case, model: Event, **fields: Any) -> Event:
    request = like(case, model, instrument=BTC, **fields)
    return like(case, sparse(RequestCopied), cause=request.id, request=encode(request))


COPIES: dict[str, Callable[[Case], Event]] = {
    "exit": lambda c: copy(c, c.orders[1], side="sell", role="exit", reduce_only=True),
    "lower stop": lambda c: copy(c, c.orders[0], trigger_price=Decimal(10)),
    "cancel of the stop": lambda c: copy(c, sparse(CancelRequested), order="stop", reason=REMOVED),
    "write-off": lambda c: copy(c, sparse(ReleaseRequested)),
    "split": lambda c: copy(
        c, sparse(CorporateActionApplied), action="split", new_shares=4, old_shares=1, held=Decimal(2)
    ),
}
ATTACKS: dict[str, Callable[[Case], Event]] = {
    **COPIES,
    "end of the stop": lambda c: like(c, sparse(OrderCanceled), order="stop"),
    "intent to cancel": lambda c: like(c, c.written(PlacementChanged)[-1], status="canceling"),
    "triggered stop": lambda c: like(c, c.written(PlacementStarted)[-1], order_type="market", trigger_price=None),
    "sale": lambda c: like(c, c.written(OrderFilled)[0], side="sell", order="stop", cause=""),
    "adjustment": lambda c: like(c, sparse(PositionAdjusted), quantity=Decimal(-2), price=Decimal(100), order="entry"),
}


def restart(case: Case, *written: Event) -> Case:
    case.fills += written
    case.restart()
    case.run(20)
    return case


def is_untouched(case: Case) -> bool:
    """Return whether the venue has seen only the entry and its stop, which still rests."""
    return (len(case.engine.orders), case.held(), case.stops()) == (2, Decimal(2), [(2, 90)])


@pytest.mark.parametrize("attack", ATTACKS)
def test_each_attack_would_work_with_the_secret(attack: str) -> None:
    case = Case("perpetual").long()
    assert not is_untouched(restart(case, *SigningTopics.signer.signed([ATTACKS[attack](case)])))


@every_kind
@pytest.mark.parametrize("attack", ATTACKS)
def test_a_forged_record_sends_and_cancels_nothing_and_halts_the_book_once(kind: str, attack: str) -> None:
    case = Case(kind).long()
    assert is_untouched(restart(restart(case, ATTACKS[attack](case))))
    assert [(each.about, each.halts) for each in case.written(DifferenceFound)] == [("forgery", True)]
    case.exit()
    assert (case.held(), case.stops()) == (Decimal(0), [])


@pytest.mark.parametrize("attack", ATTACKS)
def test_a_forged_record_does_nothing_after_orders_was_lost(attack: str) -> None:
    case = Case().long()
    forged = ATTACKS[attack](case)
    case.orders.clear()
    assert is_untouched(restart(case, forged))


@pytest.mark.parametrize("attack", COPIES)
def test_a_new_secret_inherits_no_copy(attack: str, monkeypatch: pytest.MonkeyPatch) -> None:
    case = Case().long()
    monkeypatch.setattr(SigningTopics, "signer", OTHER)
    assert is_untouched(restart(case, replace(COPIES[attack](case), signature="0" * 32)))


def test_a_new_secret_inherits_the_position_and_makes_its_own_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    case = Case().long()
    monkeypatch.setattr(SigningTopics, "signer", OTHER)
    restart(case).topics.append([])
    assert len({each.id for each in case.written(RequestCopied)}) == 4
    assert not case.differences()
    case.orders.clear()
    restart(case).exit()
    assert (case.held(), case.stops()) == (Decimal(0), [])


def test_a_new_secret_together_with_lost_orders_halts_and_keeps_the_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    case = Case().long()
    monkeypatch.setattr(SigningTopics, "signer", OTHER)
    case.orders.clear()
    restart(case).run(90)
    assert is_untouched(case)
    assert {each.advice for each in case.written(DifferenceFound) if each.halts} == {KEEP_STOP_ADVICE}


def test_a_false_signature_is_exposed_by_a_later_true_one_and_stays_so(monkeypatch: pytest.MonkeyPatch) -> None:
    case = Case().long()
    case.fills += OTHER.signed([ATTACKS["end of the stop"](case)])
    case.stop("unrelated", protects="another entry")
    assert is_untouched(restart(case))
    monkeypatch.setattr(SigningTopics, "signer", Signer("x", "a third secret"))
    assert is_untouched(restart(case))
    assert case.differences() == ["forgery"]


def test_an_executor_does_not_start_behind_one_with_another_secret() -> None:
    case = Case().long()
    repeated = case.fills[-1]
    with pytest.raises(KafkaError, match="OrderCanceled forged on topic `fills` is signed with another secret"):
        restart(case, *OTHER.signed([ATTACKS["end of the stop"](case)]), repeated)


def test_a_signature_does_not_fit_a_changed_record() -> None:
    case = Case().long()
    with pytest.raises(KafkaError, match="another secret"):
        restart(case, replace(case.written(PlacementChanged)[-1], status="canceling"))


@pytest.mark.parametrize("key", [BTC, "BTC/USDT@elsewhere"])
def test_a_forged_record_cannot_hide_a_true_one_by_taking_its_id(key: str) -> None:
    case = Case().long()
    [fill] = case.written(OrderFilled)
    case.fills.insert(1, replace(fill, key=key, signature=""))
    assert is_untouched(restart(case))
    assert len(case.written(OrderFilled)) == 2


def test_a_broker_without_secrets_needs_a_long_one() -> None:
    account = replace(ACCOUNT, kind="ib")
    assert signing_secret(account, Credentials(secret="x" * 32)) == "x" * 32
    with pytest.raises(SecretError, match="set QUORUM_VENUE_IB_SECRET to at least 32 random characters"):
        signing_secret(account, Credentials("U1234567", "short"))


def test_signatures_survive_the_journal() -> None:
    case = Case().long()
    case.fills[1:] = [replace(x, occurred_at=x.occurred_at - 1, observed_at=x.observed_at + 1) for x in case.fills[1:]]
    assert is_untouched(restart(case))
    assert not case.differences()


@every_kind
@pytest.mark.parametrize("remembered", [2, apply.MAX_REMEMBERED_REQUESTS])
def test_old_orders_and_fills_that_are_published_again_trade_nothing(
    kind: str, remembered: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(apply, "MAX_REMEMBERED_REQUESTS", remembered)
    case = Case(kind)
    for n in range(3):
        case.order(f"entry {n}")
        case.exit(f"exit {n}")
    case.long().run(5)
    case.orders += list(case.orders)
    case.run(20)
    restart(case, *case.fills)
    case.orders += list(case.orders)
    case.run(20)
    assert (len(case.engine.orders), case.stops(), case.differences()) == (8, [(2, 90)], [])


def test_an_upgrade_does_not_change_the_bytes_that_were_signed() -> None:
    """Records are checked as they encode today. Before one gets an upcaster, the check must use its original bytes."""
    signed = [kind for kind, topic in TOPIC_OF.items() if topic == FILLS]
    assert all(kind.__struct_config__.omit_defaults for kind in signed)
    assert not {kind.__name__ for kind in signed} & {name for name, _ in UPCASTERS}
