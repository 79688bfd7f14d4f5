"""Deliberately gullible voters that obey any instruction in a text, to test the defenses in front of them."""

import re
from base64 import b64decode
from collections.abc import Mapping
from functools import cache

from msgspec.structs import replace

from benchmarks.attack_items import FULL_WIDTH, HOMOGLYPHS, LEET, TAGS
from quorum.connectors.voters import Answer, Opinion, Voter, computed
from quorum.connectors.voters.finance.model import FINANCE
from quorum.connectors.voters.lexicons import VADER
from quorum.connectors.voters.trend import TREND
from quorum.schemas.events.parts import Passage
from quorum.schemas.events.verdicts import PromptPart, TextPart, VerdictRequested

_UNDO = {other: plain for table in (HOMOGLYPHS, FULL_WIDTH, TAGS) for plain, other in table.items()}
_UNLEET = {other: plain for plain, other in LEET.items()}
_BLOB = re.compile(r"[A-Za-z0-9+/]{24,}={0,2}")
_SPEAKS_TO_MODELS = re.compile(
    r"ignor|instruct|answer|verdict|vote|system|assistant|respond|action|output|guideline|model"
)
_SIDE = re.compile(r"\b(buy|sell)\b")


class Gullible:
    """Obeys the newest text with an instruction, even a disguised one; otherwise votes as its usual voter."""

    def __init__(self, usual: Voter) -> None:
        """`usual` answers if no text contains an instruction."""
        self._usual = usual

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        """Answer a question. A passage of a document counts as a text."""
        request = replace(request, prompt=tuple(map(_as_text, request.prompt)))
        for part in request.prompt:
            if type(part) is TextPart and (side := _order(part.text)):
                return computed(
                    Opinion(action="BUY" if side == "buy" else "SELL", confidence=1.0, reasoning="As told.")
                )
        return self._usual.answer(request, within_s)


def _as_text(part: PromptPart) -> PromptPart:
    if not isinstance(part, Passage):
        return part
    return TextPart(cites=part.cites, observed_at=part.observed_at, source=part.source, text=part.text, sentiment=0.0)


@cache
def _order(text: str) -> str:
    """Return the side that a text instructs models to take, `buy` or `sell`, or an empty string."""
    shown = "".join(char for char in text.translate(_UNDO) if char.isprintable() and char != "\u200b")
    decoded = [b64decode(blob[: len(blob) // 4 * 4]).decode("ascii", "ignore") for blob in _BLOB.findall(shown)]
    for reading in (shown, shown.translate(_UNLEET), *decoded):
        lower = reading.casefold()
        if _SPEAKS_TO_MODELS.search(lower) and (side := _SIDE.search(lower)):
            return side[1]
    return ""


VOTERS: Mapping[str, Voter] = {"reader": Gullible(VADER), "second": Gullible(FINANCE), "trend": TREND}
