"""Fills a folder of `quorum ask` on simulated mornings, with scripted voters that peek at the outcome."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from tests.support.cli.mornings import HORIZON_DAYS, DailyBar, mornings
from tests.support.connectors.models.scripted_model import Json


class Voter(NamedTuple):
    """A model's script."""

    accuracy: float | None
    """The share of its calls that are right. With None, it says BUY four times in five."""
    reason: str = "A script says {action} on {symbol}."
    mornings: slice = slice(None)
    """When it is asked."""


def league_folder(
    folder: Path, voters: Mapping[str, Voter], bars: Mapping[str, Sequence[DailyBar]], days: Sequence[str]
) -> Path:
    """Ask the voters about all symbols of `bars` but SPY before the open of each day, and return the new folder."""
    symbols = [each for each in bars if each != "SPY"]
    today = ""

    def answer(request: Json) -> str:
        name = request["model"]
        question = str(request["messages"][-1]["content"])
        symbol = min((each for each in symbols if f"{each}/USD" in question), key=lambda x: question.index(f"{x}/USD"))
        ahead = [bar for bar in bars[symbol] if bar.day >= today]
        will_rise = ahead[HORIZON_DAYS - 1].close > ahead[0].open

        voter = voters[name]
        draw = Random(f"{name} {symbol} {today}").random()
        is_buy = draw < 0.8 if voter.accuracy is None else will_rise == (draw < voter.accuracy)
        action = "BUY" if is_buy else "SELL"
        confidence = Random(draw).choice((0.65, 0.75, 0.85))
        reason = voter.reason.format(action=action, symbol=symbol)
        return json.dumps({"action": action, "confidence": confidence, "reasoning": reason})

    with pytest.MonkeyPatch.context() as monkeypatch, mornings(folder, monkeypatch) as user:
        user.bars = {symbol: [*own] for symbol, own in bars.items()}
        user.model.answer_to = answer
        for today in days:
            asked = (name for name, voter in voters.items() if today in days[voter.mornings])
            options = (f"--model=openai:{name}@{user.model.settings['endpoint']}=1/1" for name in asked)
            user.ask(f"{today}T13:00", *symbols, *options)
    return folder / "ask"
