"""The settings of a book's voters, from built-in ones to models that a provider runs, and what they may cost."""

import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Annotated, Any, Literal, get_args

from msgspec import Meta

from quorum.schemas.book.code import Code
from quorum.schemas.book.settings import Amount, Count, Delay, Section, Variable, within
from quorum.schemas.book.weights import ModelFile
from quorum.schemas.fields import Note
from quorum.schemas.prompts import Prompt
from quorum.schemas.voter_inputs import INPUTS, Input, is_given

FIRST_REPLY_TOKENS = 1024
MOST_REPLY_TOKENS = 16_384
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
AGENT_STEPS = 100
HOSTED_STEPS = 5


class ModelSettings(Section, frozen=True, kw_only=True):
    """A voter: anything that answers BUY, SELL or HOLD, from a word list to a hosted language model.

    API keys never go into a book. They are read from environment variables, and the environment also decides to which
    host each key may be sent.
    """

    kind: Literal["vader", "finance", "trend", "coin", "python", "agent", "local", "comprehend", Provider]
    """Kind of voter. Four are built in and work offline: `vader` and `finance` score the sentiment of texts, `trend`
    follows moving averages, and `coin` votes at random. `python` and `agent` run your own file, and `local` runs a GGUF
    model on this machine. `openai` is any server with the chat completions API, and `openai-responses` any with the
    Responses API. The other kinds call the service of that name."""
    role: Note = ""
    """An extra instruction for this voter, such as "Look for reasons not to trade". It is added after the instruction
    that all voters share."""
    prompt: Prompt | None = None
    """This voter's own prompt, in place of `analysts.prompt`, so that two wordings can run side by side."""
    inputs: Annotated[tuple[Input, ...], Meta(min_length=1)] = INPUTS
    """What the voter is shown besides the last price. `news` is texts and documents, `fundamentals` is company and
    economic figures, and `chart` is candles and indicators. Without `news`, no outside text reaches the voter, not even
    through a tool."""
    cutoff: str = ""
    """Last day of the model's training data, such as `2025-01-31`. The model may remember earlier prices, so `quorum
    arena` credits it with skill only on later days."""
    latency_ms: Delay = 200
    """Simulated latency of an offline voter in a replay, in milliseconds. Recorded answers keep their own latency."""
    model_id: str = ""
    """The provider's name for the model, such as `claude-haiku-4-5`."""
    temperature: Annotated[float, within(0.0001, 2, or_zero=True)] | None = None
    """Sampling temperature, where 0 gives the most repeatable answers. With null, no temperature is sent, because many
    models reject the parameter."""
    max_reply_tokens: Annotated[int, within(64, 16_384)] | None = None
    """Maximum length of a reply, in tokens, including reasoning tokens. With null, the limit starts at 1,024, or higher
    for a model that is known to think. It rises to 16,384 if a hosted model spends all of it on reasoning."""
    reasoning_effort: Literal["none", "minimal", "low", "medium", "high", "xhigh", "max"] | None = None
    """For every hosted kind but `anthropic`: how long a reasoning model thinks. Null leaves that to the provider."""
    seed: Annotated[int, within(0, 2**31 - 1)] | None = None
    """For kinds `openai` and `gemini`: seed that asks the server for repeatable sampling. Null sends no seed."""
    stream: bool = False
    """Receive replies as streams. Use it for servers that require streaming or close idle connections. Kind `bedrock`
    does not support it."""
    extra_body: dict[str, Any] = {}
    """Additional JSON fields for every request to a hosted model, such as `{top_p: 0.9}`. They cannot change the model,
    the messages or token limits."""
    guardrail: str = ""
    """Id of an Amazon Bedrock guardrail to apply to every call. Set `guardrail_version` too. Empty applies none."""
    guardrail_version: str = ""
    """Version of the Bedrock guardrail."""
    region: str = ""
    """For kind `bedrock`: the AWS region, such as `us-east-1`."""
    endpoint: str = ""
    """URL to use instead of the provider's own, such as `http://localhost:8000/v1`."""
    api_key_env: Variable = ""
    """Name of the environment variable that contains the API key. The variable `QUORUM_KEYS` must allow that key to be
    sent to the endpoint's host. If empty, the first key that is allowed for the host is used."""
    usd_per_million_prompt_tokens: Amount | None = None
    """Price of a million input tokens, in USD. With null, it is looked up in the package `genai-prices`."""
    usd_per_million_reply_tokens: Amount | None = None
    """Price of a million output tokens, in USD. With null, it is looked up in the package `genai-prices`."""
    batch: bool = False
    """For kinds `openai` and `anthropic`: record answers for backtests through the provider's batch API. That costs
    about half as much, but can take up to a day."""
    max_concurrent: Annotated[int, within(1, 256)] = 16
    """Maximum number of questions that a hosted model or an agent works on at once."""
    max_calls_per_min: Count | None = None
    """Maximum number of calls to this model per minute. Null sets no limit."""
    code: Code | None = None
    """For kinds `python` and `agent`: the Python file that defines `vote(question)`, relative to the book."""
    uses: tuple[str, ...] = ()
    """For kind `agent`: names of the hosted models in `models` that the agent may call. Their cost is charged to the
    agent."""
    tools: tuple[Tool, ...] | None = None
    """Tools with which an agent or a hosted model may look up data before it answers. With null, an agent gets every
    tool except `account`, and a hosted model gets none."""
    max_steps: Annotated[int, within(1, 1_000)] | None = None
    """Maximum number of tool calls for one question. The same limit applies to model calls. Null means 100 for an agent
    and 5 for a hosted model."""
    weights: ModelFile | None = None
    """For kind `local`: the GGUF file with the model's weights, relative to the book."""

    @property
    def file(self) -> Code | ModelFile | None:
        """The Python file or the model weights file that the voter runs from; None if it has neither."""
        return self.code or self.weights

    @property
    def is_hosted(self) -> bool:
        """Return whether the model is called over a network."""
        return self.kind in HOSTED

    @property
    def is_outside(self) -> bool:
        """Whether the voter's answers must be recorded for replay, because asking again may give different ones.

        That is so for hosted services, local models, agents and the user's Python functions.
        """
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
        """Whether news or tweets can influence this voter's answer."""
        return "news" in self.inputs and self.kind not in ("trend", "coin")

    @property
    def takes_steps(self) -> bool:
        """Whether the voter may call tools or models before it answers."""
        return self.kind == "agent" or bool(self.tools)

    @property
    def most_steps(self) -> int:
        """Limit per question on tool calls and, separately, on model calls: `max_steps`, or its default."""
        return self.max_steps or (HOSTED_STEPS if self.is_hosted else AGENT_STEPS)

    @property
    def first_reply_tokens(self) -> int:
        """Token limit of the model's first reply: `max_reply_tokens`, or the default."""
        return self.max_reply_tokens or FIRST_REPLY_TOKENS

    @property
    def most_reply_tokens(self) -> int:
        """Highest token limit of any reply: `max_reply_tokens`, or else the ceiling up to which the default
        may grow.
        """
        return self.max_reply_tokens or MOST_REPLY_TOKENS

    @property
    def concurrent_calls(self) -> int:
        """Maximum number of simultaneous questions: `max_concurrent` for a hosted or multi-step voter, and else 1."""
        return self.max_concurrent if self.is_hosted or self.takes_steps else 1


class Caps(Section, frozen=True, kw_only=True):
    """Limits on the spending on model calls, in USD.

    A call is made only if its worst-case cost fits within every limit. A limit that is not set is off.
    """

    per_call_usd: Amount | None = None
    """Maximum worst-case cost of one call, in USD."""
    per_hour_usd: Amount | None = None
    """Maximum spending per clock hour, in USD."""
    per_day_usd: Amount | None = None
    """Maximum spending per UTC day, in USD."""
    per_run_usd: Amount | None = None
    """Maximum spending in one backtest, in USD. In live trading, it counts from the start of the process that calls the
    models (the gateway)."""

    def limits_on_sums(self, section: str) -> dict[str, Decimal]:
        """Return the limits that bound the sum of all calls, by their paths below `section`."""
        limits = {"per_hour_usd": self.per_hour_usd, "per_day_usd": self.per_day_usd, "per_run_usd": self.per_run_usd}
        return {f"{section}.{name}": usd for name, usd in limits.items() if usd is not None}


DEFAULT_PER_DAY_USD = Decimal(10)
TITAN = "titan"
"""Stands for the searches of a library with Titan's embeddings in `budget.agreed`."""
SEARCHES_LIMIT = "documents.per_day_usd"
_Consents = Annotated[tuple[Annotated[str, Meta(max_length=512)], ...], Meta(max_length=1000)]


class BudgetSettings(Caps, frozen=True, kw_only=True):
    """Limits on the spending on model calls, for all models together and for each model.

    An alert is raised when 80 % of a limit is spent. Null turns a limit off.
    """

    per_day_usd: Amount | None = DEFAULT_PER_DAY_USD
    """Maximum spending per UTC day, in USD. The default only limits what you have said yes to. A limit per hour, day or
    run is your consent to spend that much, if you give it in a command or write it in a file that you trust."""
    models: dict[str, Caps] = {}
    """Spending limits of individual models, as in `{claude: {per_day_usd: 2}}`. The keys are names from the section
    `models`."""
    agreed: _Consents = ()
    """Quorum's record of the `model_id` of each model that you have said yes to for a running book. In a file, it is
    ignored."""
    agreed_limits: _Consents = ()
    """Quorum's record of the limits that are your consent, such as `budget.per_day_usd`. In a file, it is ignored."""

    def covers(self, model: str) -> bool:
        """Return whether a limit that the user has agreed to bounds the spending on a model, or with "" on all."""
        own_limits = self.models.get(model, Caps()).limits_on_sums(f"budget.models.{model}")
        return any(path in self.agreed_limits for path in self.limits_on_sums("budget") | own_limits)


def reserved_fields(body: object) -> Iterator[str]:
    """Yield the keys, at any depth of a voter's `extra_body`, that name API fields which only Quorum may set."""
    if isinstance(body, dict):
        yield from (str(name) for name in body if _RESERVED.fullmatch(re.sub("[^a-z]", "", str(name).casefold())))
        for inner in body.values():
            yield from reserved_fields(inner)
    elif isinstance(body, list):
        for inner in body:
            yield from reserved_fields(inner)
