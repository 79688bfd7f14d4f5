"""Builds a book from the contents of its file and rejects invalid or contradictory settings."""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from quorum.schemas.base import venue_of
from quorum.schemas.book.bar_defaults import defaults_for
from quorum.schemas.book.book import Book, with_traced_origins
from quorum.schemas.book.contradictions import contradictions, missing_fees, unknown_voters
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.book.following_bars import following_bars
from quorum.schemas.book.idle import (
    Overrides,
    after_change,
    as_stored,
    idle_settings,
    marked,
    overrides_of,
    refuse_lost_safeguards,
    split_idle,
    unused_settings,
    without_idle,
    without_mark,
)
from quorum.schemas.book.instrument import implied_by
from quorum.schemas.book.instrument_names import steps_to, with_entries
from quorum.schemas.book.logins import refuse_logins, with_hidden_logins
from quorum.schemas.book.origins import ORIGINS, Origins, entry
from quorum.schemas.book.risk import SIZING_NUMBERS, RiskSettings
from quorum.schemas.book.settings import OutOfBoundsError, Section, bounded, copied
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.errors import BookError, IdleSettingError
from quorum.schemas.migrations.books import with_stored_origins
from quorum.schemas.mismatch import Mismatch

Scalar = int | float | str | bool
"""A single value of a setting."""


def parse_book(data: object, running: Book | None = None) -> Book:
    """Build a book from parsed YAML (maps, lists, scalars). Raises BookError, which names the invalid field.

    No setting of the result is idle. Those that were are listed in its `origins.unused`. It contains no key,
    apart from those that the `running` book has already.
    """
    refuse_logins(data, running)
    written = book_as_stated(data)
    book = _without_vote(written)
    overrides = overrides_of(data)
    acting, idle = split_idle(book)
    refuse_lost_safeguards(book, idle, overrides)
    _refuse_contradictions(contradictions(acting))

    unused = unused_settings(book, idle, overrides)
    if book is not written and written.is_stated("strategy.mode"):
        unused["strategy.mode"] = "without voters, so the rule trades alone"
    if not (idle or unused):
        return book
    stated = tuple(path for path in book.origins.stated or () if path not in unused)
    return replace(acting, origins=replace(book.origins, stated=stated, unused=unused))


def _without_vote(book: Book) -> Book:
    """Return a book whose rule trades alone, if the user has turned its voters off."""
    is_turned_off = not book.analysts.models and book.is_stated("analysts.models")
    if not is_turned_off or book.strategy.mode == "advisory":
        return book
    return replace(book, strategy=replace(book.strategy, mode="advisory"))


def book_as_stated(data: object) -> Book:
    """Build a book with its idle settings. Those may still contradict others, since they will be left out."""
    written = _without_printed_maker_fee(without_mark(data))
    try:
        filled: Any = _completed(_with_defaults(_with_sizing(written, overrides_of(data))))
        book = msgspec.convert(filled, Book)
        if (basket_s := max(map(book.basket_s, book.accounts), default=0)) > book.risk.max_order_delay_s:
            filled = _with_default(filled, "risk.max_order_delay_s", basket_s)
            book = msgspec.convert(filled, Book)
        bounded(book)
    except msgspec.ValidationError as error:
        raise _invalid(error) from None
    _refuse_contradictions(unknown_voters(book))  # what settings need is looked up by these names
    _refuse_contradictions(missing_fees(book))  # leaving out the idle fee would hide that
    return with_traced_origins(book, written, filled)


def _refuse_contradictions(found: Iterable[tuple[str, str]]) -> None:
    for field, wrong in found:
        raise BookError.at(field, wrong, code="contradiction")


def _invalid(error: msgspec.ValidationError) -> BookError:
    """Return the error for a setting that does not fit its type or its bounds."""
    if isinstance(error, OutOfBoundsError):
        return BookError.at(error.setting, error.problem, code="out_of_bounds")
    mismatch = Mismatch.of(error)
    facts = {"setting": mismatch.place, "problem": mismatch.problem, "is_name": mismatch.is_name, **mismatch.facts}
    return BookError(mismatch.sentence, code=mismatch.code, **facts)


def restated(stored: dict[str, Any]) -> dict[str, Any]:
    """Return a stored book's settings, which have every value, as the start of another book.

    The values that Quorum has derived from others are left out, so that they follow a change. The logins in URLs that
    an earlier release has accepted are hidden.
    """
    stored = with_stored_origins(dict(with_hidden_logins(stored)))
    try:
        book = with_traced_origins(msgspec.convert(stored, Book), stored)
    except msgspec.ValidationError:  # `parse_book` reports it
        return stored
    traced = stored | {ORIGINS: msgspec.to_builtins(book.origins)}
    return as_stored(without_derived(traced, book), book)


def without_derived(settings: dict[str, Any], book: Book) -> dict[str, Any]:
    """Return a book's settings without the unstated values that follow from its bar length, sizing numbers and fees."""
    derived = following_bars(book)

    # A sizing number that is written down selects its method, even at its default.
    sizing = [f"risk.{name}" for name in ("sizing", *SIZING_NUMBERS)]
    is_usual = book.risk.sizing == RiskSettings().sizing
    if is_usual and not any(map(book.is_stated, sizing)):
        derived += sizing
    return _without_derived_costs(without_values(settings, derived), book)


def _without_derived_costs(settings: dict[str, Any], book: Book) -> dict[str, Any]:
    """Undo `_with_fees`, unless the defaults with which the book was stored are no longer the same."""
    venue = dict(settings.get("venue", {}))
    if not book.is_stated("venue.maker_bps"):
        venue.pop("maker_bps", None)
    if fees := venue.get("fees"):
        venue["fees"] = {
            name: {cost: value for cost, value in costs.items() if book.is_stated(f"venue.fees.{name}.{cost}")}
            for name, costs in fees.items()
        }
    is_same = msgspec.convert(_with_fees(venue), VenueSettings) == book.venue
    return settings | {"venue": venue} if is_same and venue else settings


def as_read_now(stored: Book) -> Book:
    """Return what the file of a stored book gives today, if an earlier release has read it otherwise."""
    numbers = {idle.steps[-1] for idle in idle_settings(stored)}
    methods = sorted({method for number, method in SIZING_NUMBERS.items() if number in numbers})
    if stored.risk.sizing == "fixed_fraction" and len(methods) == 1:
        stored = replace(stored, risk=replace(stored.risk, sizing=methods[0]))

    if not any(path.endswith(".maker_bps") for path in stored.origins.stated or ()):
        fees = {name: replace(costs, maker_bps=costs.taker_bps) for name, costs in stored.venue.fees.items()}
        stored = replace(stored, venue=replace(stored.venue, maker_bps=stored.venue.taker_bps, fees=fees))
    return without_idle(stored)


def _with_sizing(data: object, overrides: Overrides) -> object:
    """Return a book's file with the sizing method whose numbers it states, if it names none. Raises BookError."""
    risk = data.get("risk") if isinstance(data, dict) else None
    if not isinstance(risk, dict) or "sizing" in risk:
        return data
    stated = [name for name in SIZING_NUMBERS if name in risk]

    # A number that overrides the file selects the method.
    chosen = [name for name in stated if f"risk.{name}" in overrides.changed] or stated
    methods = sorted({SIZING_NUMBERS[name] for name in chosen})
    if len(methods) == 1:
        return _with_default(data, "risk.sizing", methods[0])
    is_excused = "risk.sizing" in overrides.varied or any(f"risk.{name}" in overrides.accepted for name in stated)
    if stated and not is_excused:
        raise IdleSettingError.at(
            "risk.sizing", f"{' and '.join(stated)} belong to different methods; keep those of one"
        )
    return data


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
    for path, value in defaults_for(bar_s).items():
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


def _without_printed_maker_fee(data: Any) -> Any:  # noqa: ANN401 - any parsed file
    """Return a book's file without a maker's fee that Quorum has printed, so that it follows an edit of the taker's."""
    try:
        maker_bps = data["venue"]["maker_bps"]
        given = msgspec.convert(data[ORIGINS], Origins)
    except LookupError, TypeError, msgspec.ValidationError:  # the book's parser says what is wrong, if anything
        return data
    if given.stated is None or "venue.maker_bps" in given.stated:
        return data

    # A default beside a stated taker's fee is that of a stored book, which has run with both.
    is_default = maker_bps == Fees().maker_bps and "venue.taker_bps" not in given.stated
    is_printed = is_default or entry("venue.maker_bps", maker_bps) in given.assumed
    return without_values(data, ["venue.maker_bps"]) if is_printed else data


def _with_fees(venue: dict[str, Any]) -> dict[str, Any]:
    """Return the section `venue` with what each entry of `fees` inherits."""
    fees = venue.get("fees", {})
    if not isinstance(fees, dict) or not all(isinstance(each, dict) for each in fees.values()):
        return venue
    general = {name: value for name, value in venue.items() if name in Fees.__struct_fields__}
    whole = {name: general | _alone(fees.get(venue_of(str(name)), {}) | own) for name, own in fees.items()}
    return _for_both_sides(venue) | {"fees": {name: _for_both_sides(each) for name, each in whole.items()}}


def _for_both_sides(fees: dict[str, Any]) -> dict[str, Any]:
    """Return costs in which the taker's fee also holds for resting orders, unless those have their own."""
    fees = _alone(fees)
    try:
        bounded(msgspec.convert({"taker_bps": fees["taker_bps"]}, Fees))
    except KeyError, msgspec.ValidationError:  # the error of a wrong fee must name the one that was written
        return fees
    return {"maker_bps": fees["taker_bps"]} | fees


def _alone(fees: dict[str, Any]) -> dict[str, Any]:
    """Return costs in which a fee per share or contract replaces the basis points that they do not state."""
    return {"taker_bps": 0.0} | fees if _is_per_unit(fees) else fees


def _is_per_unit(fees: dict[str, Any]) -> bool:
    # A stored book writes amounts as text.
    return any(fees.get(name) not in (None, 0, "0") for name in ("fee_per_share", "fee_per_contract"))


def _with_kind(instrument: object) -> object:
    """Return an instrument's settings with those that its id implies, unless it names another kind."""
    if not isinstance(instrument, dict):
        return instrument
    implied = implied_by(str(instrument.get("id")))
    return implied | instrument if instrument.get("kind") in (None, implied.get("kind")) else instrument


def check_book(book: Book, running: Book | None = None) -> None:
    """Raise BookError if new settings are out of bounds, contradict each other, or lose a safeguard.

    A safeguard may stay idle if it is so in the `running` book, which an earlier release may have started.
    """
    refuse_logins(book, running)
    try:
        bounded(book)
    except msgspec.ValidationError as error:
        raise _invalid(error) from None
    _refuse_contradictions(contradictions(book))
    inherited = list(idle_settings(running)) if running else []
    refuse_lost_safeguards(book, (setting for setting in idle_settings(book) if setting not in inherited))


def with_values(data: dict[str, Any], setting: Mapping[str, object]) -> dict[str, Any]:
    """Return a copy of a book's parsed YAML with some settings overridden.

    `setting` maps dotted paths, such as `risk.order_pct`, to new values. Missing sections are created. Raises BookError
    if a path runs through a plain value or past the end of a list. Names are not validated here. The file's
    own settings that the new values switch off are dropped when the result is parsed.

    A path may name an instrument, as in `instruments.ACME.lot_size`. `with_entries` says what a new list of them does.
    """
    refuse_logins(dict(setting))
    changed: dict[str, Any] = _for_rule(copied(data), setting.get("strategy.rule"))
    paths = []
    for place, value in setting.items():
        if place == "instruments":
            changed[place] = with_entries(changed.get(place), copied(value))
            paths.append(place)
            continue
        *sections, name = _steps(changed, place)
        paths.append(".".join((*sections, name)))
        section: Any = changed
        try:
            for step in sections:
                if isinstance(section, dict) and section.get(step) is None:
                    section[step] = {}
                section = section[int(step) if isinstance(section, list) else step]
            section[int(name) if isinstance(section, list) else name] = value
        except AttributeError, IndexError, TypeError, ValueError:
            raise BookError(f"{place} is not a setting of the book; use a path like risk.order_pct") from None
    return after_change(changed, paths)


def _for_rule(data: dict[str, Any], rule: object) -> dict[str, Any]:
    """Return a book's parsed YAML without its rule's parameters, if another rule is about to replace that.

    The same file may have been edited. It is the next version of the rule, and gets them.
    """
    strategy = data.get("strategy")
    if rule is None or not (isinstance(strategy, dict) and strategy.get("with")):
        return data
    if _name_of(strategy.get("rule", DEFAULT_RULE)) == _name_of(rule):
        return data
    return marked(without_values(data, ["strategy.with"]), dropped=["strategy.with"])


def _name_of(rule: object) -> str:
    """Return what names a rule, which is given as in a book's file, as code, or as a run has stored its code."""
    file = rule.get("file") if isinstance(rule, dict) else getattr(rule, "file", rule)
    return str(file).removeprefix("./")


def _steps(data: dict[str, Any], path: str) -> list[str]:
    """Split a path at its dots, except those in the name of an instrument or of a rule's parameter."""
    section, _, rest = path.partition(".")
    if section == "instruments":
        return [section, *steps_to(data.get(section), rest)]
    return path.split(".", 2 if path.startswith("strategy.with.") else -1)


def without_values(data: dict[str, Any], paths: Iterable[str]) -> dict[str, Any]:
    """Return a copy of a book's parsed YAML without the settings at these dotted paths, so that defaults apply."""
    changed: dict[str, Any] = copied(data)
    for path in paths:
        *sections, name = path.split(".")
        section = changed
        for step in sections:
            section = section.get(step) or {}
        section.pop(name, None)
    return changed
