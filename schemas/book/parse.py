"""Builds a book from the contents of its file and rejects invalid or contradictory settings."""

import math
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from quorum.schemas.base import venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.contradictions import contradictions
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.book.instrument import implied_by
from quorum.schemas.book.risk import USUAL_PRICE_AGE_S
from quorum.schemas.book.settings import Section, bounded
from quorum.schemas.errors import BookError

HOUR_MIN = 60
DAY_MIN = 1440
LONG_BAR_MIN = 15
"""Bars at least this long, in minutes, get no questions between them and no latency."""
DAILY_NEWS_TOKENS = 1_200
"""Enough for a filing and 20 headlines. The whole question then still fits into a context of 4,096 tokens."""
_LONGEST_BAR_S = 366 * 86_400
"""Longer bars get the time limits of this length, which are still within their bounds."""


Scalar = int | float | str | bool
"""A single value of a setting."""


def parse_book(data: object) -> Book:
    """Build a book from parsed YAML (maps, lists, scalars). Raises BookError, which names the invalid field."""
    try:
        data = _completed(_with_defaults(data))
        book = msgspec.convert(data, Book)
        if (basket_s := max(map(book.basket_s, book.accounts), default=0)) > book.risk.max_order_delay_s:
            book = msgspec.convert(_with_default(data, "risk.max_order_delay_s", basket_s), Book)
    except msgspec.ValidationError as error:
        message = str(error).replace(" - at `key` in `", ", at a name in `").replace(" - at `", ", at `")
        raise BookError(message.replace("`$.", "`")) from None
    check_book(book)
    return book


def defaults_for(bar_s: int) -> dict[str, object]:
    """Return the default values of the settings that depend on the bar length, for bars of `bar_s` seconds.

    The keys are dotted paths, such as `analysts.every_min`, in which `*` stands for any name. Long bars get no latency,
    so that a decision at the close fills at the next open.
    """
    bar_min = math.ceil(bar_s / 60)
    every_min = max(15, bar_min)
    window_min = max(HOUR_MIN, bar_min)
    is_long = bar_min >= LONG_BAR_MIN
    is_daily = bar_min >= DAY_MIN
    return {
        "mark_every_min": min(window_min, DAY_MIN),
        "text.max_texts": 64 if is_daily else 8,
        "text.max_tokens": DAILY_NEWS_TOKENS if is_daily else None,
        "text.max_age_s": 60 * window_min,
        "text.window_min": window_min,
        "models.*.latency_ms": 0 if is_long else 200,
        "analysts.every_min": every_min,
        "analysts.deadline_s": min(max(30, bar_s // 10), 600),
        "analysts.on_news": not is_long,
        "strategy.bias_ttl_min": 4 * every_min,
        "risk.max_price_age_s": max(USUAL_PRICE_AGE_S, 120 * bar_min),
        "breakers.cooldown_min": window_min,
        "venue.latency_ms": 0 if is_long else 100,
    }


def of_bar_length(book: Book) -> dict[str, tuple[object, object]]:
    """Return the value and the default of each of a book's settings that depend on the bar length, by dotted path."""
    found: dict[str, tuple[object, object]] = {}
    for path, default in defaults_for(min(book.features.bar_s, _LONGEST_BAR_S)).items():
        section, _, name = path.rpartition(".")
        owners: dict[str, object] = {path: getattr(book, section, book)}
        if section == "models.*":
            owners = {f"models.{model}.{name}": each for model, each in book.models.items()}
        found |= {place: (getattr(owner, name), default) for place, owner in owners.items()}
    return found


def following_bars(book: Book) -> list[str]:
    """Return the paths of the settings that have the default for a book's bar length.

    A stored book has every value, so this is how to tell which of them follow when the bar length changes.
    """
    return [path for path, (value, default) in of_bar_length(book).items() if value == default]


class _Bars(Section, frozen=True, forbid_unknown_fields=False):
    """The part of a book's file that its defaults depend on."""

    features: FeatureSettings = FeatureSettings()


def _with_defaults(data: object) -> object:
    """Return a book's file with the defaults that follow its bar length."""
    if not isinstance(data, dict):
        return data
    if "defaults" in data:
        raise BookError(
            "`defaults` is no longer a setting, because times always follow the bar length; remove that line, and state"
            " the limits that you want under `risk` and `breakers`, since none is on by default"
        )
    bar_s = bounded(msgspec.convert(data, _Bars)).features.bar_s
    for path, value in defaults_for(min(bar_s, _LONGEST_BAR_S)).items():
        data = _with_default(data, path, value)
    return data


def _with_default(data: object, path: str, value: object) -> object:
    """Return the settings with `value` at a dotted path, unless they set it. A section that is null stays null."""
    if not isinstance(data, dict):
        return data
    name, _, rest = path.partition(".")
    if name == "*":
        return {each: _with_default(section, rest, value) for each, section in data.items()}
    return data | {name: _with_default(data.get(name, {}), rest, value) if rest else data.get(name, value)}


def _completed(data: object) -> object:
    """Return a book's file with what its strategy and instruments leave unsaid, or say in other words."""
    if not isinstance(data, dict) or not isinstance(data.get("strategy", {}), dict):
        return data
    strategy = dict(data.get("strategy", {}))
    analysts = data.get("analysts", {})
    if isinstance(analysts, dict) and not analysts.get("models") and not data.get("models"):
        strategy.setdefault("mode", "advisory")
    settings = strategy.get("with")
    if isinstance(settings, dict):
        strategy["with"] = {name: float(x) if isinstance(x, bool) else x for name, x in settings.items()}
    instruments = data.get("instruments")
    if isinstance(instruments, list):
        data = data | {"instruments": [_with_kind(each) for each in instruments]}
    venue = data.get("venue")
    if isinstance(venue, dict):
        data = data | {"venue": _with_fees(venue)}
    return data | {"strategy": strategy}


def _with_fees(venue: dict[str, Any]) -> dict[str, Any]:
    """Return the section `venue` with what each entry of `fees` inherits."""
    fees = venue.get("fees", {})
    if not isinstance(fees, dict) or not all(isinstance(each, dict) for each in fees.values()):
        return venue
    general = {name: value for name, value in venue.items() if name in Fees.__struct_fields__}
    whole = {name: general | _alone(fees.get(venue_of(str(name)), {}) | own) for name, own in fees.items()}
    return _alone(venue) | {"fees": {name: _alone(each) for name, each in whole.items()}}


def _alone(fees: dict[str, Any]) -> dict[str, Any]:
    """Return costs in which a fee per share or contract replaces the basis points that they do not state."""
    is_per_unit = any(fees.get(name) for name in ("fee_per_share", "fee_per_contract"))
    return {"maker_bps": 0.0, "taker_bps": 0.0} | fees if is_per_unit else fees


def _with_kind(instrument: object) -> object:
    """Return an instrument's settings with those that its id implies, unless it names another kind."""
    if not isinstance(instrument, dict):
        return instrument
    implied = implied_by(str(instrument.get("id")))
    return implied | instrument if instrument.get("kind") in (None, implied.get("kind")) else instrument


def check_book(book: Book) -> None:
    """Raise BookError if new settings are out of bounds or contradict each other."""
    try:
        bounded(book)
    except msgspec.ValidationError as error:
        raise BookError(str(error)) from None
    for field, wrong in contradictions(book):
        raise BookError(f"{wrong}, at `{field}`")


def with_values(data: dict[str, Any], setting: Mapping[str, object]) -> dict[str, Any]:
    """Return a copy of a book's parsed YAML with some settings overridden.

    `setting` maps dotted paths, such as `risk.order_pct`, to new values. Missing sections are created. Raises BookError
    if a path runs through a plain value or past the end of a list. Names are not validated here.
    """
    changed: dict[str, Any] = _copied(data)
    for place, value in setting.items():
        *sections, name = place.split(".", 2 if place.startswith("strategy.with.") else -1)
        section: Any = changed
        try:
            for step in sections:
                if isinstance(section, dict) and section.get(step) is None:
                    section[step] = {}
                section = section[int(step) if isinstance(section, list) else step]
            section[int(name) if isinstance(section, list) else name] = value
        except AttributeError, IndexError, TypeError, ValueError:
            raise BookError(f"{place} is not a setting of the book; use a path like risk.order_pct") from None
    return changed


def without_values(data: dict[str, Any], paths: Iterable[str]) -> dict[str, Any]:
    """Return a copy of a book's parsed YAML without the settings at these dotted paths, so that defaults apply."""
    changed: dict[str, Any] = _copied(data)
    for path in paths:
        *sections, name = path.split(".")
        section = changed
        for step in sections:
            section = section.get(step) or {}
        section.pop(name, None)
    return changed


def _copied(value: Any) -> Any:  # noqa: ANN401 - any value of a parsed file
    if isinstance(value, dict):
        return {name: _copied(each) for name, each in value.items()}
    return [_copied(each) for each in value] if isinstance(value, list) else value
