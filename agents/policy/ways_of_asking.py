"""Says when two settings ask a model in the same way. A record belongs to one way of asking, and ends with it."""

from quorum.schemas.book.book import Book
from quorum.schemas.fields import as_name

_OPERATIONAL = frozenset(
    "latency_ms region endpoint api_key_env usd_per_million_prompt_tokens usd_per_million_reply_tokens batch"
    " max_concurrent max_calls_per_min stream cutoff code weights prompt".split()
)
"""Settings of a model that do not change its answers, or that are compared by a digest."""


def way_of_asking(book: Book, name: str) -> tuple[object, ...]:
    """Return what a voter's calls depend on: the model with its settings, role and inputs, its prompt, the horizon."""
    model = book.models.get(name)
    prompt = book.own_prompt(name) or book.analysts.prompt
    reads_prompt = model is None or model.reads_prompt
    wording = prompt.digest if prompt and reads_prompt else ""
    return _steering(book, name), wording, book.analysts.mask, book.features.bar_s, horizon_min(book)


def horizon_min(book: Book) -> int:
    """Return the trading time over which a book's calls are scored. Weights hold until the next question."""
    return book.analysts.every_min if book.votes_on_weights else book.strategy.bias_ttl_min


def version_of(book: Book, name: str) -> str:
    """Return what identifies a model: the digest of its file, or else its provider's name for it, or its kind."""
    model = book.models.get(name)
    if model is None:  # a program of the user's answers for it
        return name
    return model.file.sha256 if model.file else as_name(model.model_id or model.kind)


def _steering(book: Book, name: str) -> object:
    """Return the settings that a model's answers depend on, with those of the models that it calls."""
    if (model := book.models.get(name)) is None:
        return name
    own = [getattr(model, field) for field in model.__struct_fields__ if field not in _OPERATIONAL]
    return version_of(book, name), own, [_steering(book, each) for each in model.uses]
