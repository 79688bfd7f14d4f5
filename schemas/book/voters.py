"""The settings of a book's voters, from built-in ones to models that a provider runs, and what they may cost."""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Annotated, Any, Literal, get_args

from msgspec import Meta

from quorum.schemas.book.code import Code
from quorum.schemas.book.settings import Amount, Count, Delay, Section, within
from quorum.schemas.book.weights import Weights
from quorum.schemas.fields import Note
from quorum.schemas.voter_inputs import INPUTS, Input, is_given

FIRST_REPLY_TOKENS, MOST_REPLY_TOKENS = 1024, 16_384
"""Limits of a reply if the book sets none: at first, and once a model has used up the first one by thinking."""
_RESERVED = re.compile(
    r"models?|modelid|fallbacks|messages|contents|system(prompt|instruction)?|instructions|prompt|input|chattemplate"
    r"|max.*(tokens?|len|length)|n(um)?predict|n|ncmpl|bestof|candidatecount"
    r"|documents|grammar|guided.*|structuredoutputs?|jsonschema"
    r"|previousresponseid|conversation|background|cachedcontent|response(json)?schema|responsemodalities"
    r"|stream(options)?|tools|toolchoice|responseformat|temperature|seed|reasoningeffort"
)
"""Fields that `extra_body` must not contain at any depth, in lower case and without separators: the model, the
messages, whatever changes the number of tokens that are paid for, the answer's form, and what has its own setting."""
Provider = Literal["bedrock", "openai", "openai-responses", "anthropic", "gemini"]
HOSTED: tuple[Provider, ...] = get_args(Provider)
"""Providers of models that are called over a network and cost money."""
KEYED: tuple[Provider, ...] = ("openai", "openai-responses", "anthropic", "gemini")
"""Those that take an API key instead of AWS credentials."""
Tool = Literal["candles", "indicator", "news", "fundamentals", "documents", "account"]
AGENT_STEPS, HOSTED_STEPS = 100, 5


class ModelSettings(Section, frozen=True, kw_only=True):
    """A voter: a built-in offline one, a Python function, an agent, a local language model, or a hosted one.

    API keys are read only from the environment, which also defines the host that each may be sent to
    (`connectors.keys`).
    """

    kind: Literal[
        "vader", "textblob", "trend", "finance", "letters", "coin", "python", "agent", "local", "comprehend", Provider
    ]
    """Kind of voter. `vader`, `textblob`, `trend`, `finance`, `letters` and `coin` are built in and work offline.
    `openai` is any server with chat completions, and `openai-responses` any with the Responses API."""
    role: Note = ""
    """What this voter is to look for, in your words. It follows the prompt's instruction."""
    inputs: Annotated[tuple[Input, ...], Meta(min_length=1)] = INPUTS
    """What it sees besides the last price. Without `news` it gets no outside text, nor a tool that returns any."""
    cutoff: str = ""
    """Last day of its training data, such as `2025-01-31`. An arena awards skill only on later days."""
    latency_ms: Delay = 200
    """Simulated latency of an offline voter in a replay, in milliseconds. Recorded answers keep their own latency."""
    model_id: str = ""
    """The provider's name for the model."""
    temperature: Annotated[float, within(0.0001, 2, or_zero=True)] | None = None
    """Sampling temperature; 0 gives the most repeatable answers. Null sends none, because many models do not accept
    it."""
    max_reply_tokens: Annotated[int, within(64, 16_384)] | None = None
    """Maximum length of a reply, in tokens, thinking included. Null allows 1,024 tokens, and 16,384 once a hosted
    model has used those up by thinking."""
    reasoning_effort: Literal["none", "minimal", "low", "medium", "high", "xhigh", "max"] | None = None
    """For kinds `openai`, `openai-responses` and `gemini`: how long a reasoning model thinks."""
    seed: Annotated[int, within(0, 2**31 - 1)] | None = None
    """For kinds `openai` and `gemini`: seed that asks the server for repeatable sampling."""
    stream: bool = False
    """Receive replies as streams, for servers that demand it or close a silent connection. Not for kind `bedrock`."""
    extra_body: dict[str, Any] = {}
    """More fields for every request to a hosted model. They cannot change the model, the messages or token limits."""
    guardrail: str = ""
    """Id of the Bedrock guardrail for every call. Needs `guardrail_version`."""
    guardrail_version: str = ""
    """Version of the Bedrock guardrail."""
    region: str = ""
    """For kind `bedrock`: the AWS region."""
    endpoint: str = ""
    """URL to use instead of the provider's own, such as `http://localhost:8000/v1`."""
    api_key_env: str = ""
    """Environment variable that contains the API key. `QUORUM_KEYS` must bind it to the endpoint's host; empty uses the
    first variable that is bound to it."""
    usd_per_million_prompt_tokens: Amount | None = None
    """Price of a million prompt tokens, in USD; null uses the list of `genai-prices`."""
    usd_per_million_reply_tokens: Amount | None = None
    """Price of a million reply tokens, in USD; null uses the list of `genai-prices`."""
    batch: bool = False
    """For kinds `openai` and `anthropic`: record through the batch API, for about half the price and within a day."""
    max_concurrent: Annotated[int, within(1, 256)] = 16
    """Maximum number of questions that a hosted model or an agent works on at once."""
    max_calls_per_min: Count | None = None
    """Maximum number of calls per minute; null is no limit."""
    code: Code | None = None
    """For kinds `python` and `agent`: the file that defines `vote(question)`."""
    uses: tuple[str, ...] = ()
    """For kind `agent`: the book's hosted models that it may call. Their cost counts as the agent's."""
    tools: tuple[Tool, ...] | None = None
    """What an agent or a hosted model may look up. Null is all but `account` for an agent, and none for a model."""
    max_steps: Annotated[int, within(1, 1_000)] | None = None
    """Maximum number of tool calls, and of model calls, for one question. Null is 100 for an agent, else 5."""
    weights: Weights | None = None
    """For kind `local`: the model's GGUF file."""

    @property
    def file(self) -> Code | Weights | None:
        """The file of a model that runs in a process on this machine."""
        return self.code or self.weights

    @property
    def is_hosted(self) -> bool:
        """Return whether the model is called over a network."""
        return self.kind in HOSTED

    @property
    def is_outside(self) -> bool:
        """Return whether the model's answers must be recorded, because asking again may give others."""
        return self.is_hosted or self.kind in ("python", "agent", "local", "comprehend")

    @property
    def costs_money(self) -> bool:
        """Whether the voter is a hosted service, or calls one."""
        return self.is_hosted or bool(self.uses) or self.kind == "comprehend"

    @property
    def tool_names(self) -> tuple[str, ...]:
        """The tools that the voter has."""
        tools = get_args(Tool)[:-1] if self.tools is None and self.kind == "agent" else self.tools or ()
        return tuple([name for name in tools if is_given(name, self.inputs)])

    @property
    def reads_prompt(self) -> bool:
        """Whether the voter reads the whole question, and so can have a role, inputs and a second round."""
        return self.is_outside and self.kind != "comprehend" and not (self.weights and self.weights.trained)

    @property
    def reads_texts(self) -> bool:
        """Whether an outside text can change its answer."""
        return "news" in self.inputs and self.kind not in ("trend", "coin")

    @property
    def takes_steps(self) -> bool:
        """Whether the voter may call tools or models before it answers."""
        return self.kind == "agent" or bool(self.tools)

    @property
    def most_steps(self) -> int:
        """`max_steps`, or its default."""
        return self.max_steps or (HOSTED_STEPS if self.is_hosted else AGENT_STEPS)

    @property
    def first_reply_tokens(self) -> int:
        """Limit of the first reply."""
        return self.max_reply_tokens or FIRST_REPLY_TOKENS

    @property
    def most_reply_tokens(self) -> int:
        """Highest limit that any reply gets."""
        return self.max_reply_tokens or MOST_REPLY_TOKENS

    @property
    def concurrent_calls(self) -> int:
        """Maximum number of questions that an outside model is asked at once."""
        return self.max_concurrent if self.is_hosted or self.takes_steps else 1


class Caps(Section, frozen=True, kw_only=True):
    """Spending limits in USD. Each call is checked at its worst-case cost before it is made. A missing limit is off."""

    per_call_usd: Amount | None = None
    """Maximum worst-case cost of one call, in USD."""
    per_hour_usd: Amount | None = None
    """Maximum spending per clock hour, in USD."""
    per_day_usd: Amount | None = None
    """Maximum spending per UTC day, in USD."""
    per_run_usd: Amount | None = None
    """Maximum spending since the start of the replay or of the gateway process, in USD."""


class BudgetSettings(Caps, frozen=True, kw_only=True):
    """Spending limits for all models together, and per model. Null turns a limit off; at 80 % it raises an alert."""

    per_day_usd: Amount | None = Decimal(10)
    """Maximum spending per UTC day, in USD. It has a default, so that a forgotten setting cannot cause unlimited
    costs."""
    models: dict[str, Caps] = {}
    """Spending limits of single models, by name."""


def reserved_fields(body: object) -> Iterator[str]:
    """Yield the fields of an `extra_body` that only Quorum may set."""
    if isinstance(body, dict):
        yield from (str(name) for name in body if _RESERVED.fullmatch(re.sub("[^a-z]", "", str(name).casefold())))
    for inner in body.values() if isinstance(body, dict) else body if isinstance(body, list) else ():
        yield from reserved_fields(inner)
