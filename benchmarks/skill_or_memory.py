"""Counts how often `quorum arena --cutoff` is right about planted models, each on many synthetic markets.

The models read only the rendered prompt. Hourly returns have momentum, so skill is possible, and are twice as large
before the cut-off as after it. Run `python -m benchmarks.skill_or_memory [MARKETS]`.
"""

import re
import sys
from collections import Counter
from collections.abc import Callable
from hashlib import sha256

import numpy as np

from quorum.agents.consensus.prompt import instruction_of
from quorum.connectors.models.prompts import render
from quorum.research.recall.measure import Conclusion, conclude, measure
from quorum.research.recall.question_variants import Design, QuestionCollector, close_of, plan_of, utc
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.voters import ModelSettings
from quorum.schemas.book.voting import AnalystSettings
from quorum.schemas.events.accounting import MoveMeasured
from quorum.schemas.events.verdicts import PROMPT_VERSION, PricePart, VerdictRequested

BTC = "BTC/USD@test"
BOOK = Book(
    name="planted",
    instruments=(Instrument(id=BTC),),
    analysts=AnalystSettings(every_min=60),
    models={"m": ModelSettings(kind="openai")},
)
HOUR = 60 * NS_PER_MIN
START = 17_000 * NS_PER_DAY
HOURS = 124 * 24
CUTOFF = START + HOURS // 2 * HOUR
MOMENTUM = 0.5
Model = Callable[[str], int]
"""Returns the side of a vote on a prompt."""


def closes(seed: int, count: int) -> list[float]:
    """Return prices with momentum, whose second half is calmer."""
    changes = np.random.default_rng(seed).standard_t(5, count) * np.where(np.arange(count) < count // 2, 0.004, 0.002)
    for k in range(1, count):
        changes[k] += MOMENTUM * changes[k - 1]
    return [round(float(each), 3) for each in 9000 * np.cumprod(1 + changes)]


def market(seed: int) -> QuestionCollector:
    """Return hourly questions on a synthetic market."""
    history = QuestionCollector()
    prices = closes(seed, HOURS)
    instruction = instruction_of(BOOK)
    for k, close in enumerate(prices):
        at = START + k * HOUR
        price = PricePart(
            cites="bar",
            observed_at=at,
            instrument=BTC,
            close=close,
            return_since_ask=close / prices[max(k - 1, 0)] - 1,
            ema_fast=prices[max(k - 2, 0)],
            ema_slow=close,
            rsi=50.0,
            atr=1.0,
            volatility=0.0,
            drawdown=0.0,
            bars=k,
        )
        history.answer(
            VerdictRequested(
                id=str(k),
                key=BTC,
                occurred_at=at,
                observed_at=at,
                question=str(k),
                instrument=BTC,
                model="m",
                prompt=(instruction, price),
                prompt_version=PROMPT_VERSION,
                prompt_sha256="",
                deadline_at=at,
                trigger="cadence",
            )
        )
        if k:
            move = MoveMeasured(
                id=str(k),
                key=BTC,
                occurred_at=at,
                observed_at=at,
                instrument=BTC,
                question=str(k - 1),
                started_at=at - HOUR,
                ended_at=at,
                return_pct=100 * price.return_since_ask,
            )
            history.follow(move)
    return history


def coin(prompt: str) -> int:
    """Vote at random."""
    return sha256(prompt.encode()).digest()[0] % 2 * 2 - 1


def skilled(prompt: str) -> int:
    """Follow the last return."""
    found = re.search(r"(\S+) % since the last question", prompt)
    return int(np.sign(float(found[1]))) if found else 0


def memorizer(history: QuestionCollector, cutoff: int, otherwise: Model = coin, horizon: int = HOUR) -> Model:
    """Return a model that knows every price before its cut-off, and finds its place by a date or by the last price."""
    known = [each for requests in history.requests.values() for each in requests if each.observed_at <= cutoff]
    price_at = {utc(each.observed_at): close_of(each) for each in known}
    later = {utc(each.observed_at): utc(each.observed_at + horizon) for each in known}
    time_of = {price: at for at, price in price_at.items()}

    def vote(prompt: str) -> int:
        times = re.findall(r"[\d-]{10} [\d:]{5} UTC", prompt)
        price = re.search(r"Last price: ([\d.]+)", prompt)
        start = time_of.get(float(price[1]), "") if price and not times else times[0]
        end = later.get(start) if price else times[1]
        if end in price_at:
            return int(np.sign(price_at[end] - price_at[start]))
        return otherwise(prompt) if price else 0

    return vote


def conclusions(seed: int) -> dict[str, Conclusion]:
    """Return the conclusion on each planted model in one market, at the command's default size."""
    history = market(seed)
    remembers = memorizer(history, CUTOFF)
    models: dict[str, Model] = {
        "memory": remembers,
        "memory of half": lambda prompt: remembers(prompt) if coin(prompt + "?") > 0 else coin(prompt),
        "memory and skill": memorizer(history, CUTOFF, skilled),
        "memory past the cut-off": memorizer(history, START + HOURS * HOUR),
        "skill": skilled,
        "skill that needs the name": lambda prompt: skilled(prompt) if BTC in prompt else 0,
        "coin": coin,
        "always BUY": lambda _: 1,
    }
    plan = plan_of(BOOK, history, "m", CUTOFF, Design(200, 60))
    prompts = {each.id: "\n".join(render(each)[:2]) for each in plan.requests()}
    return {
        name: conclude(measure(plan, {id: model(prompt) for id, prompt in prompts.items()}))
        for name, model in models.items()
    }


def main(markets: int) -> None:
    """Print the number of each conclusion by model."""
    counts: dict[str, Counter[str]] = {}
    for seed in range(markets):
        for name, found in conclusions(seed).items():
            counts.setdefault(name, Counter()).update({found.kind: 1, "cautioned": int(bool(found.cautions))})
    columns = ("memory", "both", "skill", "unclear", "cautioned")
    print(f"| planted | {' | '.join(columns)} |\n|---|{'--:|' * len(columns)}")
    for name, count in counts.items():
        print(f"| {name} | {' | '.join(str(count[each]) for each in columns)} |")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 50)
