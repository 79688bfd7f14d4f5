"""Rewords the errors in a book's settings, so that each leads to its fix."""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import Decimal
from difflib import get_close_matches
from typing import Any, get_args, get_type_hints

from msgspec import Meta

from quorum.schemas.book.book import Book
from quorum.storage.book.overrides import setting_paths

OTHER_NAMES = {"strategy.target_atr": "strategy.take_profit_atr", "breakers.actions": "breakers.responses"}
"""Paths that people may try, with the setting that they mean."""
_ELSEWHERE = {
    "exits.stop_pct": "stop stop_loss stoploss stop_loss_pct sl sl_stop",
    "exits.take_profit_pct": "take_profit takeprofit tp tp_stop minimal_roi",
    "features.bar_s": "timeframe interval freq frequency resolution bar_size",
    "venue.taker_bps": "commission commissions fee",
    "venue.slippage_bps": "slippage",
    "cash": "capital initial_capital initial_cash init_cash starting_cash dry_run_wallet",
    "instruments": "symbol symbols ticker tickers pair pairs pair_whitelist",
    "risk.order_pct": "size position_size stake stake_amount",
    "strategy.with": "params parameters",
    "replay.from": "start start_date",
    "replay.to": "end end_date",
}
"""What other engines call a setting."""
_SETTING_FOR = {name: setting for setting, names in _ELSEWHERE.items() for name in names.split()}
_UNITS = {
    "pct": "percent",
    "bps": "basis points",
    "ms": "milliseconds",
    "s": "seconds",
    "min": "minutes",
    "hours": "hours",
}
"""By the last word of a setting's name."""
_MS_IN = {"ms": 1, "s": 1_000, "m": 60_000, "min": 60_000, "h": 3_600_000, "hours": 3_600_000, "d": 86_400_000}
_WRITTEN = re.compile(r"\$?(?P<number>-?\d{1,3}(?:,\d{3})+|-?\d{1,15}(?:\.\d{1,9})?) ?(?P<unit>%|[a-z]*)")


def explained(refusal: str, settings: dict[str, Any]) -> str:
    """Return a validation error in the words of a BOOK.yaml, with the setting or the value that was probably meant."""
    found = re.search(r", at `(.+?)`", refusal)
    place = found[1] if found else ""
    inner = _inside(Book, place)

    if unknown := re.search(r"unknown field `([^.`]+)`", refusal):
        known = [name for kind in inner if isinstance(kind, type) for name in getattr(kind, "__struct_fields__", ())]
        return _unknown_setting(place, unknown[1], known)
    if missing := re.search(r"missing required field `(.+?)`", refusal):
        return f"{place}.{missing[1]} is missing" if place else f"{missing[1]} is missing"
    if wrong := re.match(r"Invalid enum value (.+), at `", refusal):
        return f"{place} cannot be {wrong[1]}; use one of {', '.join(map(str, inner))}"
    if re.match(r"Invalid decimal string|Expected `(int|float|decimal)( \| null)?`, got `str`", refusal):
        return _no_number(place, settings) or refusal

    if wrong := re.search(r"matching regex (.+), at (a name in )?`(.+)`", refusal):
        for form in _inside(Book, wrong[3]):
            if isinstance(form, Meta) and repr(form.pattern) == wrong[1] and form.description:
                return f"{wrong[2] or ''}{wrong[3]} must be {form.description}"
    return refusal


def _unknown_setting(place: str, name: str, known: list[str]) -> str:
    path = f"{place}.{name}" if place else name
    if meant := OTHER_NAMES.get(path) or _SETTING_FOR.get(name):
        unit = _UNITS.get(meant.rpartition("_")[2])
        return f"{path} is not a setting; did you mean {meant}{f', in {unit}' if unit else ''}?"

    elsewhere = [each for each in setting_paths() if each.endswith(f".{name}")]
    close = elsewhere if len(elsewhere) == 1 else get_close_matches(name, known, n=1)
    if close:
        return f"{path} is not a setting; did you mean {close[0]}?"
    if place in ("", "strategy"):
        return f"{path} is not a setting; if it is a parameter of your rule, write strategy.with.{name}"
    return f"{path} is not a setting; docs/reference/settings.md lists them"


def _no_number(place: str, settings: dict[str, Any]) -> str:
    """Return the error for a text in place of a number, or an empty string if the text cannot be found.

    The text is quoted only if it looks like a number, because anything else may be a secret on the wrong line.
    """
    for path, text in _texts_at(settings, re.findall(r"\[\.\.\.\]|[^.\[\]]+", place), ""):
        ending = path.rpartition("_")[2]
        wanted = f"{path} must be a plain number" + (f", in {_UNITS[ending]}" if ending in _UNITS else "")
        if (meant := _number_meant(text, ending)) is not None:
            return f"{wanted}; write {meant.normalize():f} instead of {text}"
        if re.fullmatch(r"[\d.]+(-|\.\.)[\d.]+", text):
            return f"{wanted}; a sweep takes a range as FIRST:LAST:STEP"
        return wanted
    return ""


def _texts_at(value: object, steps: list[str], path: str) -> Iterator[tuple[str, str]]:
    """Yield the texts at a place in the settings, with their paths. The step `[...]` stands for any name."""
    if not steps:
        if isinstance(value, str):
            yield path.removeprefix("."), value
    elif isinstance(value, dict | list):
        for name, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if steps[0] in ("[...]", str(name)):
                yield from _texts_at(inner, steps[1:], f"{path}.{name}")


def _number_meant(text: str, ending: str) -> Decimal | None:
    """Convert a text such as `4h`, `5%` or `$100k` to the unit with which a setting's name ends, if that is certain."""
    written = _WRITTEN.fullmatch(text.lower())
    if written is None:
        return None
    number = Decimal(written["number"].replace(",", ""))
    unit = written["unit"]

    if unit in _MS_IN and ending in _MS_IN:
        return round(number * _MS_IN[unit] / _MS_IN[ending], 6)
    factors = {("%", "pct"): 1, ("%", "bps"): 100, ("bps", "bps"): 1, ("k", ending): 1_000, ("", ending): 1}
    return number * factors[unit, ending] if (unit, ending) in factors else None


def _inside(kind: Any, place: str) -> tuple[Any, ...]:  # noqa: ANN401 - any type that a field may have
    """Return the section types, or the allowed values, at a path in the book, such as `models[...].kind`."""
    for name in re.findall(r"\w+", re.sub(r"\[.*?\]", "", place)):
        known = [part for part in _parts(kind) if name in getattr(part, "__struct_fields__", ())]
        if not known:  # a name that the file chose
            return ()
        kind = get_type_hints(known[0], include_extras=True)[name]
    return _parts(kind)


def _parts(kind: Any) -> tuple[Any, ...]:  # noqa: ANN401
    return tuple(part for each in get_args(kind) for part in _parts(each)) or (kind,)
