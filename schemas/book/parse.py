"""Builds a book from the contents of its file and rejects invalid or contradictory settings."""

from __future__ import annotations

import msgspec

from quorum.schemas.book.book import Book
from quorum.schemas.book.contradictions import contradictions
from quorum.schemas.book.instrument import implied_by
from quorum.schemas.book.voters import HOSTED
from quorum.schemas.errors import BookError
from quorum.schemas.values import record_test

FILE_DEFAULTS: dict[str, object] = {
    "risk.confidence_threshold": 0.7,
    "features.regime_bars": 1000,
    "risk.log_checks": True,
    "breakers.check_fills": True,
    "outcomes.detailed": True,
    "text.compare_facts": True,
}
"""Defaults that only a book's file gets, by the setting's dotted path.

A log holds every setting that existed when it was written. The default in a setting's struct is therefore what older
logs are audited with, and must mean "as before this setting existed". A better default for new books goes here.
"""

_fault_of = record_test(Book)


def parse_book(data: object, *, is_stored: bool = False) -> Book:
    """Build a book from parsed YAML (maps, lists, scalars). Raises BookError, which names the invalid field.

    A book that a run has stored gets no `FILE_DEFAULTS`.
    """
    for path, value in () if is_stored else FILE_DEFAULTS.items():
        data = _with_default(data, path, value)
    try:
        book = msgspec.convert(_completed(data if is_stored else _with_reply_limits(data)), Book)
    except msgspec.ValidationError as error:
        message = str(error).replace(" - at `key` in `", ", at a name in `").replace(" - at `", ", at `")
        raise BookError(message.replace("`$.", "`")) from None
    check_book(book)
    return book


def _with_default(data: object, path: str, value: object) -> object:
    """Return the settings with `value` at a dotted path, unless they set it. A section that is null stays null."""
    if not isinstance(data, dict):
        return data
    name, _, rest = path.partition(".")
    return data | {name: _with_default(data.get(name, {}), rest, value) if rest else data.get(name, value)}


def _completed(data: object) -> object:
    """Return a book's file with what its strategy and instruments leave unsaid, or say in other words."""
    if not isinstance(data, dict) or not isinstance(data.get("strategy", {}), dict):
        return data
    strategy, analysts = dict(data.get("strategy", {})), data.get("analysts", {})
    if isinstance(strategy.get("fast_brain"), str) and "rule" not in strategy:  # its earlier name
        strategy["rule"] = strategy.pop("fast_brain")
    if isinstance(analysts, dict) and not analysts.get("models") and not data.get("models"):
        strategy.setdefault("mode", "advisory")
    if isinstance(settings := strategy.get("with"), dict):
        strategy["with"] = {name: float(x) if isinstance(x, bool) else x for name, x in settings.items()}
    if isinstance(instruments := data.get("instruments"), list):
        data = data | {"instruments": [_with_kind(each) for each in instruments]}
    return data | {"strategy": strategy}


def _with_reply_limits(data: object) -> object:
    """Return a book's file with an automatic `max_reply_tokens` for each hosted model that sets none."""
    if isinstance(data, dict) and isinstance(models := data.get("models"), dict):
        for name, model in models.items():
            if isinstance(model, dict) and model.get("kind") in HOSTED:
                data = data | {"models": data["models"] | {name: {"max_reply_tokens": None} | model}}
    return data


def _with_kind(instrument: object) -> object:
    """Return an instrument's settings with those that its id implies, unless it names another kind."""
    if not isinstance(instrument, dict):
        return instrument
    implied = implied_by(str(instrument.get("id")))
    return implied | instrument if instrument.get("kind") in (None, implied.get("kind")) else instrument


def check_book(book: Book) -> None:
    """Raise BookError if new settings are out of bounds or contradict each other."""
    fault = _fault_of(book)
    if fault is not None:
        raise BookError(f"{fault.reason}, at `{fault.path}`")
    for field, wrong in contradictions(book):
        raise BookError(f"{wrong}, at `{field}`")
