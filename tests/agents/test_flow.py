"""The table in `agents/pipeline.py` agrees with its docstring, with the events and with the handlers' signatures."""

from __future__ import annotations

import re
from typing import get_args, get_type_hints

from quorum.agents import pipeline
from quorum.agents.desk import Desk
from quorum.agents.state.optional import in_use
from quorum.schemas.topics import TOPIC_OF
from tests.agents.builders import make_book


def test_the_described_flow_names_the_owners_in_the_desks_order() -> None:
    [flow] = re.findall(r"\w+(?: ─▶ \w+)+", pipeline.__doc__ or "")
    assert [*flow.split(" ─▶ "), "memory", "rollout"] == list(Desk(make_book()).agents)


def test_every_row_names_an_event_that_its_handlers_take() -> None:
    kinds = {kind.__name__: kind for kind in TOPIC_OF}
    assert not pipeline.HANDLERS.keys() - kinds.keys(), "no event has this name, so the desk would never use its row"
    for name, handlers in pipeline.HANDLERS.items():
        assert len(set(handlers)) == len(handlers), name
        for handler in handlers:
            taken = get_type_hints(handler)[handler.__code__.co_varnames[1]]
            assert issubclass(kinds[name], get_args(taken) or taken), (name, handler)


def test_whatever_is_optional_is_in_the_table() -> None:
    handlers = [handler for row in pipeline.HANDLERS.values() for handler in row]
    paths = {path for each in handlers for path in (each.__module__, f"{each.__module__}.{each.__name__}")}
    assert {f"quorum.agents.{path}" for path in in_use(make_book())} <= paths


def test_every_handler_takes_the_agent_whose_package_it_is_in() -> None:
    agents = Desk(make_book()).agents
    for row in (*pipeline.HANDLERS.values(), pipeline.LAST, pipeline.ADAPT):
        for handler in row:
            agent, first = agents[handler.__module__.split(".")[2]], handler.__code__.co_varnames[0]
            if first == "self":
                assert getattr(type(agent), handler.__name__) is handler
            else:
                assert get_type_hints(handler)[first] is type(agent), handler
