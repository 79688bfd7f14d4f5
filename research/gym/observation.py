"""What a policy sees. Everything but the candles is read from the desk, which has seen no later data."""

from __future__ import annotations

import re
from typing import Any

import numpy as np
from gymnasium import spaces
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.frame import Floats
from quorum.agents.market.agent import MAX_TEXTS
from quorum.agents.pipeline import HANDLERS
from quorum.agents.state.view import View
from quorum.agents.voting import questions
from quorum.agents.voting.agent import Voting
from quorum.research.gym.market import CANDLES
from quorum.schemas.base import Event
from quorum.schemas.book.book import AnalystSettings, Book
from quorum.schemas.events.control import ClockTicked

Observation = dict[str, Any]
LARGEST = float(np.finfo(np.float32).max)
"""Stands for no bound. Gymnasium warns of infinite ones."""
_BLOCKS = ((0x20, 0x7F), (0xA1, 0x180), (0x2010, 0x2028), (0x20A0, 0x20C0))
CHARACTERS = "\n" + "".join(chr(code) for block in _BLOCKS for code in range(*block))
"""A text space lists its characters. These are Latin letters, digits, punctuation and currency signs."""
_UNLISTED = re.compile(f"[^{re.escape(CHARACTERS)}]")


def observation_space(book: Book) -> spaces.Dict:
    """Return the space of `Observer.observe`."""
    return spaces.Dict(
        candles=spaces.Box(0.0, LARGEST, (CANDLES, 5), np.float64),
        sentiment=spaces.Box(np.array([-1.0, 0.0]), np.array([1.0, MAX_TEXTS]), dtype=np.float64),
        news=spaces.Text(book.text.max_texts * (book.text.max_chars + 1), min_length=0, charset=CHARACTERS),
        account=spaces.Box(-LARGEST, LARGEST, (5,), np.float64),
    )


class Observer:
    """Watches a desk. It selects texts as for a voter, without asking a model."""

    def __init__(self, desk: Desk) -> None:
        """Start without texts."""
        self._desk, self._capital = desk, float(desk.book.cash)
        silent = replace(desk.book, analysts=AnalystSettings(models=("policy",), on_news=False))
        self._voting = Voting(View(silent))
        self._voting.view.show("market", desk.market.state)

    def apply(self, event: Event) -> None:
        """Follow texts and their fact checks."""
        for handler in () if type(event) is ClockTicked else HANDLERS.get(type(event).__name__, ()):
            if handler.__module__ == questions.__name__:
                list(handler(self._voting, event))  # it may be a generator

    def observe(self, candles: Floats, now: int, wanted: float) -> Observation:
        """Return the observation at `now`. `wanted` is the position that the policy chose last."""
        desk, portfolio = self._desk, self._desk.portfolio.state
        instrument = desk.view.instruments[0]
        count, tone = desk.view.tone(instrument, now)
        news = "\n".join(" ".join(part.text.split()) for part in self._voting.view.text_parts(instrument, now))
        held, rate = portfolio.exposures.item(0) * desk.view.price(0), float(desk.view.rate(0))
        amounts = rate * held, rate * (held - float(portfolio.positions[0].cost)), rate * held + float(desk.view.cash())
        return {
            "candles": candles,
            "sentiment": np.array((tone, count)),
            "news": _UNLISTED.sub("?", news),
            "account": np.array([wanted, desk.orders.state.sides[0], *(x / self._capital for x in amounts)]),
        }
