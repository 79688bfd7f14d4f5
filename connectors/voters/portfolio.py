"""Splits a question about a portfolio into its instruments, so that what reads one instrument can read them all."""

from collections import Counter
from hashlib import sha256
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from quorum.connectors.voters.protocol import Answer, Opinion, Voter, abstention, computed
from quorum.schemas.base import base_of
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import (
    PORTFOLIO,
    InstructionPart,
    OpinionPart,
    PricePart,
    QuestionEvent,
    VerdictRequested,
)


def by_symbol[Q: QuestionEvent](question: Q) -> dict[str, Q]:
    """Split a question about a portfolio into one per instrument, keyed by the symbol that the model is shown.

    The result is empty for any other question. In an anonymized question, the symbols are `ASSET1`, `ASSET2` and so on,
    shuffled for each question because their order would give them away. All voters and both rounds share these numbers,
    so that one voter's reasons make sense to another.
    """
    if question.instrument != PORTFOLIO:
        return {}
    parts = [part for part in question.prompt if type(part) is not OpinionPart]
    names = {n: part.instrument for n, part in enumerate(parts) if type(part) is PricePart}
    spans = pairwise([*names, len(parts)])
    single = [replace(question, instrument=names[lo], prompt=(parts[0], *parts[lo:hi])) for lo, hi in spans]
    if any(part.mask for part in parts[:1] if type(part) is InstructionPart):
        prices = sha256(repr([(x.observed_at, x.close) for x in parts if type(x) is PricePart]).encode()).hexdigest()
        single.sort(key=lambda each: sha256(f"{prices} {each.instrument}".encode()).digest())
        return {f"ASSET{n}": each for n, each in enumerate(single, start=1)}
    bases = Counter(map(base_of, names.values()))
    return {base if bases[base := base_of(each.instrument)] == 1 else each.instrument: each for each in single}


def symbols_of(question: QuestionEvent) -> dict[str, bool]:
    """Return the symbols that an answer may weight, and whether each may be short."""
    return {symbol: _may_short(each) for symbol, each in by_symbol(question).items()}


def _may_short(question: QuestionEvent) -> bool:
    return any(part.shortable for part in question.prompt if type(part) is PricePart)


class PerInstrument(NamedTuple):
    """Turns a single-instrument voter into a portfolio voter by asking it about each instrument.

    The size of each weight is the vote's confidence divided by the number of instruments.
    """

    voter: Voter

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        if not (single := list(by_symbol(request).values())):
            return self.voter.answer(request, within_s)
        said = {each.instrument: self.voter.answer(each, within_s).said for each in single}
        opinions = {key: each for key, each in said.items() if isinstance(each, Opinion) and each.confidence}
        if not opinions:
            return computed(abstention("No opinion on any instrument."))
        lowest = {each.instrument: -_may_short(each) for each in single}
        sides = {key: side for key, each in opinions.items() if (side := max(SIDES[each.action], lowest[key]))}
        portfolio = Opinion(
            action="HOLD",
            confidence=1.0,  # its doubts are in the weights
            reasoning=f"Has an opinion on {len(opinions)} of {len(said)} instruments.",
            key_factors=tuple(f"{key}: {opinions[key].reasoning}" for key in sides),
            weights={key: side * opinions[key].confidence / len(said) for key, side in sides.items()},
            keeps=tuple(key for key in said if key not in opinions),
        )
        return computed(portfolio)
