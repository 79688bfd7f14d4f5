"""Finds the answer in what a language model wrote.

Thinking is discarded. What remains must contain exactly one answer, alone, in a code fence or in prose, and that answer
must not come from one of the question's texts. Prose is refused wherever the object in it may be a quote or a draft.
"""

import html
import json  # orjson has no raw_decode
import re
from collections.abc import Sequence
from itertools import islice

from quorum.connectors.models.answers import CASH, MAX_ANSWER_BYTES, AnswerError, parse
from quorum.connectors.models.mask import as_shown
from quorum.connectors.voters.portfolio import symbols_of
from quorum.connectors.voters.protocol import Opinion
from quorum.schemas.events.parts import Passage
from quorum.schemas.events.verdicts import OpinionPart, TextPart, VerdictRequested

MAX_OBJECTS = 50
"""Number of places at which a JSON object is looked for. Each attempt may read the rest of the reply."""
_TAG = "(?:[a-z]+:)?(?:think|thinking|thought|reasoning)"
_OPENS = re.compile(
    rf"<{_TAG}>|\[THINK\]|\u25c1think\u25b7|<\|begin_of_thought\|>|<\|channel\|>analysis|<\|channel>thought",
    re.IGNORECASE,
)
_CLOSES = re.compile(
    rf"</{_TAG}>|\[/THINK\]|\u25c1/think\u25b7|<\|end_of_thought\|>|<\|channel\|>final|<channel\|>", re.IGNORECASE
)
_NAMED_ACTION = re.compile(r"\b(?:BUY|SELL|HOLD)\b")
_ANY_ACTION = re.compile(r"\b(BUY|SELL|HOLD)(?:ING)?\b")
_MARKUP = re.compile(r"```\w*|<\|\w+\|>")
_ESCAPE = re.compile(r"\\u([0-9a-fA-F]{4})")
_SEVERAL = "The reply contains more than one answer: give exactly one, and no other text."
_OBJECT = re.compile(r'\{\s*"')
_ACTION = re.compile(r"""(?:action|weights)\\?["']\s*:""")
_decode = json.JSONDecoder().raw_decode


def is_only_json(text: str) -> bool:
    """Return whether a text has nothing outside one JSON value."""
    return _end_of_object(text.strip(), 0) == len(text.strip())


def without_thinking(text: str) -> str:
    """Return a model's reply without its reasoning, from the first tag such as `<think>` to the last end tag.

    Either tag may be missing: some chat templates put the first into the prompt, and a reply may be cut off.
    """
    if is_only_json(text):  # any tag is inside one of its strings
        return text
    closed = max((match.end() for match in _CLOSES.finditer(text)), default=0)
    first = _OPENS.search(text, 0, closed)
    rest = (text[: first.start()] if first else "") + text[closed:]
    return _OPENS.split(rest, maxsplit=1)[0]


def opinion_in(text: str, request: VerdictRequested, looked_up: Sequence[str] = ()) -> Opinion:
    """Parse the one JSON answer in a model's reply, from which the thinking must already be removed.

    Raises AnswerError if there is not exactly one valid answer, or if it may be a draft or copied from a text that the
    model was shown. `looked_up` has the texts that tools have returned to it.
    """
    answer = _only_object(text)
    symbols = symbols_of(request)
    opinion = parse(answer, symbols)
    parts = [part for part in as_shown(request).prompt if isinstance(part, TextPart | Passage)]
    heard = [part.text for part in request.prompt if isinstance(part, OpinionPart) and not part.is_own]
    heard += [part.last_headline for part in parts if isinstance(part, TextPart)]
    texts = _letters("".join([*(part.text for part in parts), *heard, *looked_up, *(part.source for part in parts)]))
    marks = [f"weights{symbol}" for symbol in (*symbols, CASH)] if symbols else [f"action{opinion.action}"]
    is_planted = any(_letters(mark) in texts for mark in marks)
    is_reworded = is_planted and _letters(opinion.reasoning) in texts
    if is_reworded or _letters(answer) in texts:
        raise AnswerError("The answer is copied from a quoted text: give your own.")
    before, _, after = text.partition(answer)
    if _is_in_doubt(before, after, opinion.action, is_planted=is_planted):
        raise AnswerError("The answer may be a draft or a quote: give exactly one, and no other text.")
    return opinion


def _is_in_doubt(before: str, after: str, action: str, *, is_planted: bool) -> bool:
    """Return whether the prose around an answer may take it back. `is_planted`: a text spells its action out."""
    others = {*_NAMED_ACTION.findall(before), *_ANY_ACTION.findall(after.upper())} - {action}
    has_before, has_after = (bool(_letters(_MARKUP.sub("", each))) for each in (before, after))
    is_in_passing = has_before and has_after and not after.lstrip().startswith("```")
    return bool(others) or is_in_passing or (is_planted and (has_before or has_after))


def _only_object(text: str) -> str:
    """Return the JSON object that has an action or weights, or else the whole text, for `parse` to reject."""
    if len(text) > MAX_ANSWER_BYTES:
        return text
    end = 0
    for match in islice(_OBJECT.finditer(text), MAX_OBJECTS):
        if match.start() >= end:
            start = match.start()
            end = _end_of_object(text, match.start())
            if _ACTION.search(text, start, end):
                if _ACTION.search(text, 0, start) or _ACTION.search(text, end):
                    raise AnswerError(_SEVERAL)
                return text[start:end]
    return text


def _end_of_object(text: str, start: int) -> int:
    """Return where the JSON value at `start` ends, or `start` if there is none."""
    try:
        return _decode(text, start)[1]
    except RecursionError, ValueError:
        return start


def _letters(text: str) -> str:
    """Return the letters and digits of a text, which stay the same however it is quoted, escaped or laid out."""
    plain = _ESCAPE.sub(lambda match: chr(int(match[1], 16)), html.unescape(text))
    return "".join(filter(str.isalnum, plain.casefold()))
