"""Seeded sessions keep every invariant, and an executor with one safeguard removed does not."""

from collections import Counter
from collections.abc import Callable, Sequence

import pytest

from quorum.agents.executor import attribution, closing, life, markets, protection, reports, stop_slices, trades
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import ReadMarkets
from quorum.agents.executor.state import ExecutorState
from quorum.agents.executor.trades import on_funding
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.venue import FundingReport
from tests.support.agents.executor.simulation import Session
from tests.support.agents.executor.world import Topics


def _book_all_funding(state: ExecutorState, inst: TradedInstrument, payments: Sequence[FundingReport]) -> None:
    inst.funding_fractions.clear()
    on_funding(state, inst, payments)


def _treat_any_quantity_as_dust(patch: pytest.MonkeyPatch) -> None:
    for module in (protection, closing):
        patch.setattr(module, "is_dust", lambda _, quantity: bool(quantity))


MUTATIONS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "an order ends before its trades add up": lambda p: p.setitem(life.TRANSITIONS, ("sent", "seen_ended"), "ended"),
    "a cancel counts once it is sent": lambda p: p.setitem(life.TRANSITIONS, ("open", "cancel"), "ending"),
    "not found means lost": lambda p: p.setattr(reports, "_visible_by", lambda *_: 0),
    "an unidentified trade is external": lambda p: p.setattr(
        attribution, "_may_have_made_trade", lambda *_, **__: False
    ),
    "fees in the coin are ignored": lambda p: p.setattr(trades, "_book_coin_fee", lambda *_: None),
    "funding is ignored": lambda p: p.setattr(trades, "on_funding", lambda *_: None),
    "stops are only watched": lambda p: p.setattr(stop_slices, "resting_stop_calls", lambda *_: ()),
    "small lots are left alone": lambda p: p.setattr(protection, "_resolve_small_lots", lambda *_: None),
    "three stops never grow": lambda p: p.setattr(stop_slices, "MIN_GROWTH", 1000),
    "a stop fails without a failure": lambda p: p.setattr(protection, "MAX_FAILURES", 0),
    "whole positions are dust": _treat_any_quantity_as_dust,
    "the owner's funding is the book's": lambda p: p.setattr(trades, "on_funding", _book_all_funding),
    "the owner's trades are the book's": lambda p: p.setattr(
        attribution, "quantity_taken_from_book", lambda _, trade: trade.quantity
    ),
    "the rules are read only once": lambda p: p.setattr(
        markets, "read_markets_call", lambda _: VenueCall(Priority.POLL, ReadMarkets(), NEVER)
    ),
    "nobody is fenced": lambda p: p.setattr(Topics, "is_fenced", False),
}


@pytest.mark.slow
@pytest.mark.sample(2)
@pytest.mark.parametrize("first", range(0, 100, 25))
def test_sessions_keep_every_invariant(first: int) -> None:
    counts: Counter[str] = Counter()
    for seed in range(first, first + 25):
        session = Session(seed)
        try:
            session.run()
        except AssertionError as error:
            pytest.fail(f"{error}; see `python -m benchmarks.executor --first {seed} --seeds 1`")
        counts += session.counts
    assert all(counts[name] for name in ("fills", "faults", "kills", "zombies", "lost", "resends"))


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 30])
def test_sessions_with_an_owner_and_a_changing_venue_keep_every_invariant(first: int) -> None:
    counts: Counter[str] = Counter()
    for seed in range(first, first + 30):
        session = Session(seed, others=True)
        try:
            session.run()
        except AssertionError as error:
            pytest.fail(f"{error}; see `python -m benchmarks.executor --others --first {seed} --seeds 1`")
        counts += session.counts
    assert all(counts[name] for name in ("owner's trades", "owner's coins", "venue's lot size", "write-offs"))


@pytest.mark.parametrize("seed", [347, 822, 1122, 1368, 1513, 1987, 2120, 2147])
def test_sessions_in_which_the_owner_once_came_between_the_books_orders(seed: int) -> None:
    Session(seed, others=True).run()


def test_a_seed_always_writes_the_same_log() -> None:
    one = Session(1)
    other = Session(1)
    one.run()
    other.run()
    assert one.world.fills == other.world.fills


@pytest.mark.slow
@pytest.mark.sample(len(MUTATIONS))
@pytest.mark.parametrize("name", MUTATIONS)
def test_sessions_catch_a_missing_safeguard(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    MUTATIONS[name](monkeypatch)
    with pytest.raises(AssertionError):  # noqa: PT012
        for seed in range(300):
            Session(seed, others="owner" in name or "rules" in name).run()


@pytest.mark.slow
def test_trades_that_cannot_be_read_for_a_moment_raise_no_alert() -> None:
    Session(3028).run()


@pytest.mark.slow
@pytest.mark.parametrize("exits", [False, True])
def test_entries_fill_only_within_their_collars(*, exits: bool) -> None:
    sessions = [Session(seed, exits=exits, collars=True) for seed in range(12)]
    for session in sessions:
        session.run()
    assert sum(session.counts["fills within a collar"] for session in sessions) > 50
