"""A conversation in OpenAI's protocol, limited to what has a known maximum cost: text, functions and one reply.

Images, audio, searches and service tiers cost more than their bytes say. Such a request is refused, and unknown fields
inside a message or a tool are not passed on.
"""

from collections.abc import Callable
from hashlib import sha256
from itertools import groupby
from typing import Annotated, Any, Literal

from msgspec import DecodeError, Meta, Struct, json

Json = dict[str, Any]
MAX_REQUEST_BYTES = 1_000_000


class _Text(Struct):
    type: Literal["text"]
    text: str


class Invocation(Struct):
    """A model's call of a function."""

    name: str
    arguments: str

    @property
    def input(self) -> Json:
        """The parsed arguments, or an empty dict if they are not a JSON object."""
        try:
            return json.decode(self.arguments, type=Json)
        except DecodeError, RecursionError:
            return {}


class ToolCall(Struct, tag_field="type", tag="function"):
    """An invocation, and the id by which its result refers to it."""

    id: str
    function: Invocation


class Message(Struct, omit_defaults=True):
    """One message."""

    role: Literal["system", "developer", "user", "assistant", "tool"]
    content: str | list[_Text] | None = None
    tool_calls: list[ToolCall] | None = None
    tool_call_id: str | None = None

    @property
    def text(self) -> str:
        """The content as one text."""
        return "\n".join(each.text for each in self.content) if isinstance(self.content, list) else self.content or ""


class Function(Struct, omit_defaults=True):
    """A function that a model may call."""

    name: str
    description: str | None = None
    parameters: Json | None = None
    strict: bool | None = None

    @property
    def schema(self) -> Json:
        """JSON Schema of the arguments."""
        return self.parameters or {"type": "object", "properties": {}}


class OfferedTool(Struct, tag_field="type", tag="function"):
    """An entry in the `tools` of a chat request: one function that the model may call."""

    function: Function


class Chat(Struct, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A request for a chat completion."""

    model: str
    messages: Annotated[list[Message], Meta(min_length=1)]
    tools: list[OfferedTool] | None = None
    tool_choice: Literal["none", "auto", "required"] | OfferedTool | None = None
    parallel_tool_calls: bool | None = None
    response_format: Json | None = None
    max_tokens: Annotated[int, Meta(ge=1)] | None = None
    max_completion_tokens: Annotated[int, Meta(ge=1)] | None = None
    n: Literal[1] | None = None
    stop: str | list[str] | None = None
    stream: bool | None = None
    stream_options: Json | None = None
    temperature: float | None = None
    top_p: float | None = None
    frequency_penalty: float | None = None
    presence_penalty: float | None = None
    seed: int | None = None
    reasoning_effort: str | None = None
    user: str | None = None

    @property
    def sha256(self) -> str:
        """Digest of the request."""
        return sha256(json.encode(self, order="sorted")).hexdigest()

    @property
    def latest(self) -> str:
        """What has been said since the model's last turn."""
        first = max((n + 1 for n, each in enumerate(self.messages[:-1]) if each.role == "assistant"), default=0)
        return "\n".join(f"{each.role}: {each.text}" for each in self.messages[first:])

    # For providers with a protocol of their own

    @property
    def system(self) -> str:
        """The system prompt: all system and developer messages, and an instruction for any `response_format`."""
        texts = [each.text for each in self.messages if each.role in ("system", "developer")]
        if self.response_format and self.response_format.get("type") != "text":
            form = json.encode(self.response_format).decode()
            texts.append(f"Answer with nothing but one JSON object, without a code fence, in this format: {form}")
        return "\n\n".join(texts)

    @property
    def stops(self) -> list[str]:
        """The texts at which the reply ends."""
        return [self.stop] if isinstance(self.stop, str) else self.stop or []

    def turns(
        self, text: Callable[[str], Json], call: Callable[[ToolCall], Json], result: Callable[[Message], Json]
    ) -> list[Json]:
        """Return the non-system messages as alternating user and assistant turns.

        `text`, `call` and `result` convert a text, a tool call and a tool result to the provider's content blocks.
        """
        blocks: list[tuple[str, Json]] = []
        for each in self.messages:
            if each.role == "tool":
                blocks.append(("user", result(each)))
            elif each.role in ("user", "assistant"):
                said = [text(each.text)] if each.text.strip() else []
                blocks += [(each.role, block) for block in (*said, *map(call, each.tool_calls or ()))]
        return [{"role": role, "content": [b for _, b in own]} for role, own in groupby(blocks, lambda pair: pair[0])]


class Turn(Struct, omit_defaults=True):
    """A model's reply in a conversation, as it is recorded."""

    content: str = ""
    calls: tuple[Invocation, ...] = ()
    finish_reason: str = "stop"
