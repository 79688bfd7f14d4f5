"""What the settings of voters, texts, memory and accounts need."""

from collections.abc import Collection

from quorum.schemas.book.book import Book
from quorum.schemas.book.needs.need import Need
from quorum.schemas.book.voters import HOSTED, KEYED

_VOTERS = "analysts.models"
ON_SINGLE_VOTES = "on portfolio_vote, but only on votes on single instruments; remove this setting"
_OR_REMOVE = "or remove this setting"


def _in(section: str, names: str) -> str:
    return " ".join(f"{section}.{name}" for name in names.split())


def _of_kinds(names: str, kinds: Collection[str]) -> Need:
    """Return the need of settings that only some kinds of voter read."""
    advice = f"unless the model is of kind {' or '.join(kinds)}; remove this setting"
    return Need(_in("models.*", names), advice, lambda _, model: model.kind in kinds, "models.*.kind")


def _shows_texts(book: Book, _: object) -> bool:
    """Return whether anything reads the wording of texts. A policy in the gym has the rule `external`."""
    return bool(book.asked) or book.strategy.rule == "external"


def _reads_sentiment(book: Book, _: object) -> bool:
    """Return whether anything can read the mean sentiment: a voter, a strategy file, or the memory of trades."""
    return bool(book.asked or book.strategy.code or book.keeps_trades)


_VOTE_NEEDS = (
    Need(
        "analysts.screen rollout.candidates",
        f"without voters; name some in analysts.models, {_OR_REMOVE}",
        lambda book, _: book.analysts.models,
        _VOTERS,
    ),
    Need(
        _in("analysts", "when every_min on_news news_cooldown_s deadline_s prompt language market sample mask")
        + " analysts.extras analysts.exact_times"
        + " consensus text.max_tokens",
        f"without voters; name some in analysts.models, {_OR_REMOVE}",
        lambda book, _: book.asked,
        _VOTERS,
    ),
    Need(
        "analysts.news_cooldown_s",
        f"without `on_news: true`; set that, {_OR_REMOVE}",
        lambda _, analysts: analysts.on_news,
        "analysts.on_news features.bar_s",
    ),
    Need(
        "analysts.screen_confidence analysts.screen_deadline_s",
        f"without a screening model; name one in analysts.screen, {_OR_REMOVE}",
        lambda _, analysts: analysts.screen,
        f"analysts.screen {_VOTERS}",
    ),
    Need(
        "analysts.mask_names",
        f"without `mask: true`; set that, {_OR_REMOVE}",
        lambda book, analysts: analysts.mask and book.asked,
        f"analysts.mask {_VOTERS}",
    ),
    Need(
        "consensus.prior_outcomes",
        f"without `weights: accuracy` or `calibrate: true`; set one, {_OR_REMOVE}",
        lambda _, consensus: consensus.learns,
        "consensus.weights consensus.calibrate",
    ),
    Need(
        "consensus.fallback",
        f"while any voter decides alone; raise consensus.agree, {_OR_REMOVE}",
        lambda _, consensus: consensus.agree > 1 or consensus.weights == "accuracy",
        "consensus.agree consensus.weights",
    ),
    Need(
        "analysts.screen consensus.fallback consensus.weights consensus.calibrate rollout.candidates",
        ON_SINGLE_VOTES,
        lambda book, _: not book.votes_on_weights,
        "strategy.rule",
    ),
    Need(
        "breakers.max_disagreement_pct",
        ON_SINGLE_VOTES,
        lambda book, _: not book.votes_on_weights,
        "strategy.rule",
        is_safeguard=True,
    ),
    Need(
        "consensus.tolerance_pct",
        "without `strategy.rule: portfolio_vote`; give a @portfolio its own tolerance_pct, and remove this setting",
        lambda book, _: book.votes_on_weights,
        "strategy.rule",
    ),
    Need(
        _in("rollout", "min_accuracy min_outcomes share_pct max_drawdown auto_promote"),
        f"without a model on trial; add one to rollout.candidates, {_OR_REMOVE}",
        lambda _, rollout: rollout.candidates,
        f"rollout.candidates {_VOTERS}",
    ),
)
_TEXT_NEEDS = (
    Need(
        "text.max_texts text.max_chars",
        f"without voters; name some in analysts.models, {_OR_REMOVE}",
        _shows_texts,
        f"{_VOTERS} strategy.rule",
    ),
    Need(
        "text.source_weights text.half_life_min",
        f"while nothing reads the sentiment; name voters in analysts.models, {_OR_REMOVE}",
        _reads_sentiment,
        f"{_VOTERS} strategy.rule rag lessons risk.sizing",
    ),
    Need(
        "documents",
        f"without a language model; name one in analysts.models, {_OR_REMOVE}",
        lambda book, _: book.asks_outside or book.retrieves,
        f"{_VOTERS} analysts.screen analysts.prompt rollout.candidates models.*.kind",
    ),
)
_MEMORY_NEEDS = (
    Need(
        "rag.first_trades",
        f"while rag.min_weighted_win_rate is 0, which rejects nothing; raise that, {_OR_REMOVE}",
        lambda _, rag: rag.min_weighted_win_rate or rag.first_trades is None,
        "rag.min_weighted_win_rate",
    ),
    # `quorum control learn BOOK.yaml` reads the other settings of `lessons`, also in a book that does not learn.
    Need(
        _in("lessons", "trust every_hours ttl_days"),
        f"without `learn: true`; set that, {_OR_REMOVE}",
        lambda _, lessons: lessons.learn,
        "lessons.learn",
    ),
)
_MODEL_NEEDS = (
    _of_kinds("model_id endpoint usd_per_million_prompt_tokens usd_per_million_reply_tokens", HOSTED),
    _of_kinds("temperature max_reply_tokens", (*HOSTED, "local")),
    _of_kinds("max_concurrent", (*HOSTED, "agent")),
    _of_kinds("api_key_env stream", KEYED),
    _of_kinds("extra_body", HOSTED),
    _of_kinds("reasoning_effort", ("openai", "openai-responses", "gemini", "bedrock")),
    _of_kinds("seed", ("openai", "gemini")),
    _of_kinds("tools", (*HOSTED, "agent")),
    _of_kinds("uses", ("agent",)),
    Need(
        "models.*.max_steps",
        f"unless the voter is an agent, or a hosted model with `tools`; give it some, {_OR_REMOVE}",
        lambda _, model: model.takes_steps,
        "models.*.kind models.*.tools",
    ),
    Need(
        _in("models.*", "role prompt inputs"),
        "on a voter that reads no prompt, because its inputs are fixed; remove this setting",
        lambda _, model: model.reads_prompt,
        "models.*.kind",
    ),
    _of_kinds("region", ("bedrock",)),
    Need(
        "models.*.max_calls_per_min",
        "on a built-in voter, which calls nothing; remove this setting",
        lambda _, model: model.is_outside,
        "models.*.kind",
    ),
    Need(
        "models.*.latency_ms",
        "unless the voter is built in, because a replay takes another's latency from its answers; remove this setting",
        lambda _, model: not model.is_outside,
        "models.*.kind",
    ),
)
# A program of the user's may read any setting of its account.
_ACCOUNT_NEEDS = (
    Need(
        "accounts.*.contracts",
        "unless the account is of kind ib; remove this setting",
        lambda _, account: account.kind in ("ib", "own"),
    ),
    Need(
        "accounts.*.auctions",
        "at this venue, because only Alpaca and Interactive Brokers take orders for auctions; remove this setting",
        lambda _, account: account.kind in ("ib", "own") or account.exchange == "alpaca",
    ),
)
VOTING_NEEDS = (*_VOTE_NEEDS, *_TEXT_NEEDS, *_MEMORY_NEEDS, *_MODEL_NEEDS, *_ACCOUNT_NEEDS)
