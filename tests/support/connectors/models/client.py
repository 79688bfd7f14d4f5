"""A provider that gives scripted replies."""

from collections.abc import Callable

import msgspec

from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import CallError, Reply
from quorum.schemas.book.book import ModelSettings
from tests.support.connectors.models.asking import PRICES
from tests.support.connectors.models.faults import GOOD

SETTINGS = msgspec.convert({"kind": "openai", "model_id": "x", **PRICES}, ModelSettings)
GOOD_REPLY = Reply(arguments=GOOD, text=GOOD, prompt_tokens=1000, reply_tokens=50)
Act = Reply | Exception | Callable[[], Reply]


class Stub:
    """Provider that follows a script. The last step repeats for all further calls."""

    name = "stub"

    def __init__(self, *script: Act) -> None:
        self.script = script
        self.corrections: list[str] = []

    def call(self, rendered: Rendered, correction: CallError | None, within_s: float, reply_tokens: int) -> Reply:
        self.corrections.append(correction.detail if correction else "")
        act = self.script[min(len(self.corrections), len(self.script)) - 1]
        if isinstance(act, Exception):
            raise act
        return act if isinstance(act, Reply) else act()

    def chat(self, chat: object, within_s: float, reply_tokens: int) -> Reply:
        raise NotImplementedError
