"""The flow in the docstring of `agents/pipeline.py` is the one that the agents' handlers produce."""

from __future__ import annotations

import re
import sys

from msgspec.structs import replace

from quorum.agents import pipeline
from quorum.agents.pipeline import Desk
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.book.rollout import Candidate, RolloutSettings
from quorum.strategies.runtime import REPLAY
from tests.strategies.rules import rule_book, rule_file

RULE = rule_file("return FLAT")
FUTURE = Instrument(id="ES@x", kind="future", expiry="2030-03-15T13:30:00Z")
EXITS = ExitSettings(follow_rule=True)
ROLLOUT = RolloutSettings(candidates=(Candidate(model="m1", replaces="m0"),))
BOOKS = (
    replace(rule_book(RULE, models=3), instruments=(FUTURE,), exits=EXITS, rag=RagSettings()),
    replace(rule_book(replace(RULE, files=()), models=3), rollout=ROLLOUT),
)
"""A book with a rule and a future, and one with a model and a candidate."""
STEP = re.compile(r"(?P<events>[A-Z]\w+(?:, [A-Z]\w+)*) ─▶ (?P<agents>[a-z]+(?:, [a-z]+)*)")
ANSWER = re.compile(r"(?P<agent>[a-z]+) ─ (?P<event>[A-Z]\w+)")


def test_the_described_flow_matches_the_handlers() -> None:
    text, built = pipeline.__doc__ or "", [agent for book in BOOKS for agent in Desk(book, REPLAY).agents]
    handled = {agent.name: {kind.__name__ for kind in agent.handlers()} for agent in built}
    steps = [(step["events"].split(", "), step["agents"].split(", ")) for step in STEP.finditer(text)]
    assert len(steps) == text.count("─▶") - text.count("ticks ─▶")
    for events, agents in steps:
        for agent in agents:
            assert handled[agent].issuperset(events), (events, agent)


def test_the_described_answers_are_those_that_the_agents_build() -> None:
    text, built = pipeline.__doc__ or "", [agent for book in BOOKS for agent in Desk(book, REPLAY).agents]
    modules = {agent.name: [vars(sys.modules[kind.__module__]) for kind in type(agent).__mro__] for agent in built}
    answers = [(answer["agent"], answer["event"]) for answer in ANSWER.finditer(text)]
    assert len(answers) == text.count(" ─ ")
    for agent, event in answers:
        assert any(event in names for names in modules[agent]), (agent, event)
