"""Cost of a model call: the book's prices or those that `genai-prices` lists, and the worst case of a call.

Amounts are exact. A model without a known price is an error, never free. The list is the one that is installed: nothing
is downloaded.
"""

import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from importlib.util import find_spec
from types import SimpleNamespace
from typing import TYPE_CHECKING, NamedTuple

from quorum.connectors.models.chat import MAX_REQUEST_BYTES
from quorum.connectors.models.keys import address_of
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.web_search import is_searching
from quorum.schemas.errors import BookError
from quorum.schemas.fields import MAX_TEXT_CHARS

if TYPE_CHECKING:
    from genai_prices.types import ModelPrice, TieredPrices

MILLION = 1_000_000
MARGIN_TOKENS = 4096
"""Maximum number of tokens that a provider adds to a prompt: the answer's schema, message framing and a correction."""
SEARCH_USD = Decimal("0.03")
"""What a call of a model that searches the web is assumed to cost besides its tokens. It is not measured."""
_DEARER_THAN_LISTED = re.compile(r"(eu|apac|jp|au)\.(?!anthropic\.|amazon\.nova-2)")
"""Bedrock's profiles that cost more than in the United States, whose price the list gives for them."""
_LISTED_AS = {"bedrock": "aws", "gemini": "google", "openai-responses": "openai"}
_TERMS = {"service_tier": "service_tier", "serviceTier": "service_tier", "speed": "speed"}
"""Fields of a request that change its price, and their names in the list."""
ANSWER_TOKENS = 250
THINKING_TOKENS = {"none": 0, "minimal": 100, "low": 500, "medium": 1_500, "high": 4_000, "xhigh": 8_000, "max": 12_000}
"""Guesses of how long a model thinks about one question, by its effort. They are not measured."""
ROOM_FACTOR = 4
"""A model's first limit is this many times its likely reply, so that few calls are paid for and cut off."""
_THINKS_UNASKED = re.compile(
    r"\b(o[1-9]|r1|qwq|qwen3|gpt-([5-9]|oss)|gemini-(2\.5|[3-9])|grok-[4-9]|magistral|reason(er|ing)|thinking"
    r"|deepseek-v[4-9]|claude-[a-z]+-[5-9])\b"
)


class Cached(NamedTuple):
    """How many of a prompt's tokens were read from the provider's cache, and how many were written to it."""

    read: int = 0
    written: int = 0
    written_for_an_hour: int = 0
    """Those of `written` that Anthropic keeps for an hour, at a higher price."""


UNCACHED = Cached()


class Price(NamedTuple):
    """Prices in USD per million tokens."""

    prompt_usd_per_million: Decimal
    reply_usd_per_million: Decimal
    listed: ModelPrice | None = None
    """The list's entry, which also has the prices of cached tokens and of long prompts."""
    search_usd: Decimal = Decimal(0)
    """The fee of each call for searching the web. `cost` leaves it out."""

    def cost(self, prompt_tokens: int, reply_tokens: int, cached: Cached = UNCACHED) -> Decimal:
        """Return the cost of one call, in USD. `prompt_tokens` includes the cached ones."""
        if self.listed is None:
            return (prompt_tokens * self.prompt_usd_per_million + reply_tokens * self.reply_usd_per_million) / MILLION
        written = min(cached.written, prompt_tokens)
        usage = SimpleNamespace(
            input_tokens=prompt_tokens,
            output_tokens=reply_tokens,
            cache_read_tokens=cached.read if cached.read + written <= prompt_tokens else 0,
            cache_write_tokens=written,
            cache_write_1h_tokens=min(cached.written_for_an_hour, written),
        )
        return self.listed.calc_price(usage)["total_price"]


def price_of(settings: ModelSettings, *, in_batch: bool = False) -> Price:
    """Return the price of a model from the book, or else from the list. Only hosted models cost money.

    Raises BookError if neither has it, or if the book sets only one of the two prices.
    """
    if not settings.is_hosted:
        return Price(Decimal(0), Decimal(0))
    search_usd = SEARCH_USD if is_searching(settings) else Decimal(0)
    prompt = settings.usd_per_million_prompt_tokens
    reply = settings.usd_per_million_reply_tokens
    if prompt is not None and reply is not None:
        return Price(prompt, reply, search_usd=search_usd if prompt or reply else Decimal(0))
    both = "usd_per_million_prompt_tokens and usd_per_million_reply_tokens"
    if prompt is not None or reply is not None:
        raise BookError(f"model {settings.model_id!r} has only one of two prices; set both {both}, or neither")
    price = _listed(settings, in_batch=in_batch)
    if price is None:
        raise BookError(
            f"the price of {settings.kind} model {settings.model_id!r} is unknown; add the USD per million tokens of"
            f" prompt and reply to --model, as in PROVIDER:MODEL=0.5/2, or set {both} in the book (0 for your own)"
        )
    return price._replace(search_usd=search_usd)


def check_own_prices(book: Book) -> None:
    """Raise BookError if a book states a model's token prices so low that the spending caps might not hold.

    The book may be a stranger's. Its prices are accepted if `genai-prices` lists no higher ones or, for an unlisted
    model, if no API key or AWS account pays for the calls.
    """
    for name, model in book.models.items():
        if not model.is_hosted or model.usd_per_million_prompt_tokens is None:
            continue
        own = price_of(model)
        listed = _listed(model, in_batch=False) if find_spec("genai_prices") else None
        calls = (0, MILLION), (MILLION, 0), (MILLION, MILLION)  # a long prompt may raise both prices
        if listed and any(own.cost(*tokens) < listed.cost(*tokens) for tokens in calls):
            raise BookError(
                f"models.{name} has prices below the listed ones; remove them, or run the book from a terminal"
            )
        if not listed and (model.kind == "bedrock" or address_of(model).secret):
            raise BookError(
                f"models.{name} has prices that no list confirms; check them, then run the book from a terminal"
            )


def _listed(settings: ModelSettings, *, in_batch: bool) -> Price | None:
    """Return the highest listed price of the next 24 hours. An unknown host is taken for a proxy of the provider."""
    from genai_prices.data import providers  # noqa: PLC0415 - it belongs to an extra, and is large

    own = next(each for each in providers if each.id == _LISTED_AS.get(settings.kind, settings.kind))
    seller = next((each for each in providers if re.match(each.api_pattern, settings.endpoint)), own)
    model = seller.find_model(settings.model_id.lower(), all_providers=providers)
    if model is None or _DEARER_THAN_LISTED.match(settings.model_id):
        return None
    terms: dict[str, str] = {_TERMS[name]: str(value) for name, value in settings.extra_body.items() if name in _TERMS}
    now = datetime.now(UTC)
    terms = terms | ({"processing": "batch"} if in_batch else {})
    prices = [
        Price(_base(prompt), _base(reply), each)
        for each in (model.get_prices(now + timedelta(hours=hours), terms) for hours in range(24))
        if (prompt := each.input_mtok) is not None and (reply := each.output_mtok) is not None
    ]
    return max(prices, key=lambda price: price[:2], default=None)


def _base(rate: Decimal | TieredPrices) -> Decimal:
    return rate if isinstance(rate, Decimal) else rate.base


def likely_reply_tokens(settings: ModelSettings) -> int:
    """Return a guess of the tokens in a reply, with the thinking that the model's settings or its name suggest."""
    extra = str(settings.extra_body)
    is_asked = re.search("think|reasoning", extra) and "disabled" not in extra
    thinks = is_asked or _THINKS_UNASKED.search(settings.model_id.lower())
    effort = settings.reasoning_effort or ("medium" if thinks else "none")
    return min(ANSWER_TOKENS + THINKING_TOKENS[effort], settings.most_reply_tokens)


def first_reply_limit(settings: ModelSettings) -> int:
    """Return the number of tokens that a model's replies may have, until it shows that it needs more."""
    return min(
        max(settings.first_reply_tokens, ROOM_FACTOR * likely_reply_tokens(settings)), settings.most_reply_tokens
    )


def worst_tokens(rendered_bytes: int) -> int:
    """Return the maximum number of tokens in a prompt of `rendered_bytes` bytes of UTF-8.

    A token of a byte-level tokenizer covers at least one byte. The provider adds at most `MARGIN_TOKENS`.
    """
    return rendered_bytes + MARGIN_TOKENS


def worst_cost(price: Price, rendered_bytes: int, max_reply_tokens: int) -> Decimal:
    """Return the maximum cost of one call, in USD. Writing a prompt to the cache may cost extra."""
    tokens = worst_tokens(rendered_bytes)
    costs = (price.cost(tokens, max_reply_tokens, cached) for cached in (UNCACHED, Cached(0, tokens, tokens)))
    return max(costs) + price.search_usd


def worst_calls(book: Book, name: str, rendered_bytes: int) -> tuple[int, int, ModelSettings]:
    """Return a voter's worst case for one question: (calls without retries, bytes per call, most expensive model)."""
    settings = book.models[name]
    if settings.uses:
        used = (book.models[each] for each in settings.uses)
        dearest = max(used, key=lambda each: worst_cost(price_of(each), MAX_REQUEST_BYTES, each.most_reply_tokens))
        return settings.most_steps, MAX_REQUEST_BYTES, dearest
    steps = settings.most_steps if settings.tools else 0
    return steps + 1, rendered_bytes + steps * 4 * MAX_TEXT_CHARS, settings  # a character has up to four bytes
