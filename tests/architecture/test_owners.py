"""No agent holds another or writes another's state, and the scan skips no bar that needs a decision."""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterable, Iterator
from functools import wraps
from types import FunctionType, ModuleType
from typing import Any
from weakref import ProxyTypes

import pytest

from quorum.agents import desk, pipeline
from quorum.agents.common.snapshot import pack
from quorum.agents.desk import Desk
from quorum.agents.risk.breakers import losses, rolling
from quorum.agents.state.agent import Agent
from quorum.agents.strategy import exits, gap, rule
from quorum.agents.strategy.agent import Strategy
from quorum.runtime import jit
from quorum.schemas.base import Event
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.decisions import TradeApproved
from tests.recorded.books import BOOKS, case_of
from tests.recorded.digest import digests_of, read_record
from tests.recorded.host import RUNTIME, Host

SOME_BOOKS = [0, *(pytest.param(n, marks=pytest.mark.nightly if n % 29 else pytest.mark.slow) for n in BOOKS[1:])]
CALLED_BY_THE_DESK = (
    (rule, "answer"),
    (exits, "on_price"),
    (gap, "on_bar"),
    (losses, "on_row"),
    (rolling, "on_row"),
)


@pytest.fixture(scope="module", autouse=True)
def _interpreted() -> Iterator[None]:
    with jit.forced("interpreted"):
        yield


def run(number: int) -> list[Event]:
    host = Host(case_of(number))
    host.run()
    return host.events


def agents_held_by(agent: Agent[Any]) -> set[str]:
    """Return the other agents that can be reached from this one, through attributes, containers and closures."""
    seen, found, pending = {id(agent)}, set(), gc.get_referents(agent)
    while pending:
        each = pending.pop()
        if id(each) not in seen and type(each) not in ProxyTypes and not isinstance(each, type | ModuleType):
            seen.add(id(each))
            if isinstance(each, Agent):
                found.add(each.name)
            elif isinstance(each, FunctionType):
                pending += each.__closure__ or ()
            else:
                pending += gc.get_referents(each)
    return found


@pytest.mark.parametrize("number", BOOKS[::20])
def test_no_agent_holds_another(number: int) -> None:
    agents = Desk(case_of(number).book, RUNTIME).agents
    assert [(name, held) for name, agent in agents.items() for held in agents_held_by(agent)] == []


def test_an_agent_in_a_closure_is_found() -> None:
    built = Desk(case_of(0).book, RUNTIME)
    orders = built.orders
    vars(built.risk)["planted"] = lambda: orders
    assert agents_held_by(built.risk) == {"orders"}


def watched(handler: Callable[..., Iterable[Event] | None]) -> Callable[..., Any]:
    """Return a handler that fails if it changes the state of any agent but its own."""

    @wraps(handler)
    def watching(agent: Agent[Any], *arguments: Any, **named: Any) -> list[Event] | None:
        others = {name: state for name, state in agent.view.states.items() if name != agent.name}
        before = {name: pack(state) for name, state in others.items()}
        answers = handler(agent, *arguments, **named)
        answers = None if answers is None else list(answers)
        changed = [name for name, state in others.items() if pack(state) != before[name]]
        assert not changed, f"{handler.__module__}.{handler.__name__} has changed the state of {changed}"
        return answers

    return watching


def watch_all(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, handlers in pipeline.HANDLERS.items():
        monkeypatch.setitem(pipeline.HANDLERS, name, tuple(map(watched, handlers)))
    for kind, gate in pipeline.GATES.items():
        monkeypatch.setitem(pipeline.GATES, kind, watched(gate))
    for table in ("LAST", "ADAPT"):
        monkeypatch.setattr(desk, table, tuple(map(watched, getattr(pipeline, table))))
    for module, name in CALLED_BY_THE_DESK:
        monkeypatch.setattr(module, name, watched(getattr(module, name)))


@pytest.mark.parametrize("number", SOME_BOOKS)
def test_a_handler_writes_only_its_own_state(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    watch_all(monkeypatch)
    assert run(number)


def test_a_handler_that_writes_another_state_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    @wraps(gap.on_trade_rejected)
    def reaching(strategy: Strategy, event: TradeApproved) -> tuple[Event, ...]:
        strategy.view.risk.orders_today += 1
        return ()

    monkeypatch.setitem(pipeline.HANDLERS, "TradeApproved", (reaching,))
    watch_all(monkeypatch)
    with pytest.raises(StoppedError, match=r"has changed the state of \['risk'\]"):
        run(0)


@pytest.mark.parametrize("number", SOME_BOOKS)
def test_deciding_on_every_bar_changes_no_trade(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    @wraps(gap.set_wake)
    def always(strategy: Strategy, entry: Event | None) -> tuple[Event, ...]:
        strategy.wake[:, 0] = 0
        return ()

    monkeypatch.setattr(desk, "LAST", tuple(always if step is gap.set_wake else step for step in pipeline.LAST))
    monkeypatch.setattr(gap, "set_wake", always)
    assert digests_of(run(number)) == read_record()[number]
