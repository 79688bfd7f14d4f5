"""Rewords the errors in a book's settings, so that each leads to its fix."""

import re
from collections.abc import Iterator
from decimal import Decimal
from difflib import get_close_matches
from itertools import islice
from typing import Any, get_args, get_origin
from unicodedata import normalize

from msgspec import Meta
from msgspec.structs import FieldInfo, fields

from quorum.books.overrides import setting_paths
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError

_OTHER_NAMES = {
    "exits.stop_pct": "stop stop_loss stoploss stop_loss_pct sl sl_stop",
    "exits.take_profit_pct": "take_profit takeprofit tp tp_stop minimal_roi",
    "features.bar_s": "timeframe interval freq frequency resolution bar_size",
    "venue.taker_bps": "commission commissions fee fees",
    "venue.slippage_bps": "slippage",
    "cash": "capital initial_capital initial_cash init_cash starting_cash dry_run_wallet",
    "instruments": "symbol symbols ticker tickers pair pairs pair_whitelist",
    "risk.order_pct": "size position_size stake stake_amount leverage",
    "strategy.with": "params parameters",
    "replay.from": "start start_date",
    "replay.to": "end end_date",
    "strategy.take_profit_atr": "strategy.target_atr",
    "breakers.responses": "breakers.actions",
}
"""What people may call a setting, mostly after other engines. A name without a dot counts in every section."""
_SETTING_FOR = {name: setting for setting, names in _OTHER_NAMES.items() for name in names.split()}
_SIGNALS_ELSEWHERE = ("entries", "short_entries", "long_entries", "buy_signal", "sell_signal")
_SECRETS = ("api_key", "apikey", "apiKey", "api_secret", "secret", "token", "password")
_ADVICE_ON = {
    "benchmark": "compare a finished run with `run.against(...)` (docs/python.md)",
    **dict.fromkeys(_SIGNALS_ELSEWHERE, "give one `signal` with the position to hold (docs/python.md)"),
    **dict.fromkeys(
        _SECRETS, "books are logged, so put the key into an environment variable, such as ANTHROPIC_API_KEY"
    ),
}
"""What to do about a name for which Quorum has no setting."""
_MOST_SUGGESTIONS = 3
_STEM = 5
"""So many equal letters at their start make two names related, like `trailing_stop` and `trail_pct`."""
_FORMS = {
    "object": "names with values",
    "array": "a list",
    "str": "a text",
    "int": "a whole number",
    "float": "a number",
    "decimal": "a number",
    "bool": "true or false",
    "null": "empty",
}
"""By msgspec's names of types."""
_REMEDIES = {
    **{("str", found): "put it in quotes" for found in ("int", "float", "bool")},
    ("bool", "str"): "write it without quotation marks",
    ("int", "float"): "write it without a decimal point",
}
"""By the expected type and the one that was found."""
_REMEDIES_AT = {
    ("venue.fees", found): "one fee for all instruments is venue.taker_bps, in basis points"
    for found in ("int", "float")
}
"""By the setting and the type that was found."""
_SECTION_MISTAKES = {"str": "with a space after each colon", "null": "or indent its settings below it"}
"""How a section has probably been mistyped, by what YAML has made of it."""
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
_WRITTEN = re.compile(
    r"[$€£]?(?P<number>-?\d{1,3}(?:[, ']\d{3})+|-?\d{1,15}(?:\.\d{1,9})?(?:e[+-]?\d)?) ?(?P<unit>%|[a-z]*)"
)
_ESCAPED = re.compile("[\\a\\b\\t\\n\\v\\f\\r]")
"""What YAML makes of a backslash and a letter in double quotation marks, as in a path of Windows."""
_DECIMAL_COMMA = re.compile(r"^(-?\d+),(\d\d?)(?![\d,])")


def explained(error: BookError, settings: dict[str, Any]) -> BookError:
    """Return a validation error in the words of a BOOK.yaml, with the setting or the value that was probably meant."""
    facts = error.facts
    place = facts.get("setting", "")
    sentence = ""

    match error.code:
        case "unknown_field" if "." not in facts["name"]:
            return _unknown_setting(error, place, facts["name"])
        case "missing_field":
            place = _joined(place, facts["name"])
            sentence = f"{place} is missing"
        case "invalid_choice":
            sentence = f"{place} cannot be {facts['given']}; use one of {', '.join(map(str, _inside(Book, place)))}"
        case "not_a_number":
            for path, text in islice(_texts_at(settings, _steps(place), ""), 1):
                place = path
                sentence = _no_number(path, text)
        case "wrong_type" if place and not facts["is_name"]:
            sentence = _wrong_form(place, facts["expected"], facts["found"])
        case "too_many":
            sentence = f"{place} may have at most {int(facts['limit']):,} entries; list fewer"
        case "wrong_pattern":
            sentence = _pattern_in_words(place, facts["pattern"], is_name=facts["is_name"])
        case "out_of_bounds" if any(_ESCAPED.search(text) for _, text in _texts_at(settings, _steps(place), "")):
            sentence = f"{error}; if that is a backslash in double quotation marks, use single ones"

    return error.reworded(sentence, setting=place, problem=sentence) if sentence else error


def setting_meant(path: str) -> str:
    """Return the setting that other engines know by this name, such as `exits.stop_pct` for `stop_loss`, or else ""."""
    name = path.rpartition(".")[2]
    return _SETTING_FOR.get(path) or _SETTING_FOR.get(name, "")


def with_unit(setting: str) -> str:
    """Return a setting's name and its unit, if it has one, as in `venue.taker_bps, in basis points`."""
    unit = _UNITS.get(setting.rpartition("_")[2])
    return f"{setting}, in {unit}" if unit else setting


def _joined(section: str, name: str) -> str:
    return f"{section}.{name}" if section else name


def _pattern_in_words(place: str, pattern: str, *, is_name: bool) -> str:
    """Return the error for a text that does not match its regular expression, if that has a description."""
    for form in _inside(Book, place):
        if isinstance(form, Meta) and repr(form.pattern) == pattern and form.description:
            return f"{'a name in ' if is_name else ''}{place} must be {form.description}"
    return ""


def _unknown_setting(error: BookError, place: str, name: str) -> BookError:
    """Return the error for a name that is no setting. Its fact `meant` has the settings that it suggests."""
    path = _joined(place, name)
    meant = []
    if known_as := setting_meant(path):
        meant = [known_as]
        advice = f"did you mean {with_unit(known_as)}?"
    elif name in _ADVICE_ON:
        advice = _ADVICE_ON[name]
    elif meant := _similar_settings(place, name):
        advice = f"did you mean {' or '.join(meant)}?"
    elif place in ("", "strategy"):
        advice = f"if it is a parameter of your rule, write strategy.with.{name}"
    else:
        advice = "docs/reference/settings.md lists them"

    sentence = f"{path} is not a setting; {advice}"
    return error.reworded(sentence, setting=path, problem=sentence, meant=meant)


def _similar_settings(place: str, name: str) -> list[str]:
    """Return the settings that a name may stand for: by their names in the section `place`, or else by their paths."""
    known = [each for kind in _inside(Book, place) for each in _settings_of(kind)]

    # The name may be right but in another section, or lack its unit.
    endings = (f".{name}", *(f".{name}_{unit}" for unit in _UNITS))
    elsewhere = [each for each in setting_paths() if each.endswith(endings)]
    here = [each.rpartition(".")[2] for each in elsewhere if each.rpartition(".")[0] == place]
    close = here or (elsewhere if len(elsewhere) <= _MOST_SUGGESTIONS else [])
    close = close or get_close_matches(name.lower(), known, n=1, cutoff=0.7)
    return close or [each for each in known if each[:_STEM] == name[:_STEM]][:_MOST_SUGGESTIONS]


def _wrong_form(place: str, expected: str, found: str) -> str:
    """Return the error for a list in place of a number, and so on."""
    if expected not in _FORMS or found not in _FORMS:
        return ""
    found_form = "a fraction" if (expected, found) == ("int", "float") else _FORMS[found]
    sentence = f"{place} must be {_FORMS[expected]}, not {found_form}"

    if place == "budget" and found != "array":  # Lumibot's name for the capital
        return f"{sentence}; it limits what models may cost, and the starting capital is `cash`"
    if remedy := _REMEDIES_AT.get((place, found)) or _REMEDIES.get((expected, found)):
        return f"{sentence}; {remedy}"
    if expected not in ("object", "array"):
        return sentence
    if expected == "object" and found in _SECTION_MISTAKES:
        return f"{sentence}; write it as {_example(place, expected)}, {_SECTION_MISTAKES[found]}"
    return f"{sentence}; write it as {_example(place, expected)}"


def _example(place: str, expected: str) -> str:
    """Return YAML for a list or a section, with the settings that it needs, or else with its first."""
    sections = [kind for kind in _inside(Book, place) if _settings_of(kind)]
    if not sections:
        return "[A, B]" if expected == "array" else "{NAME: VALUE}"
    settings = list(_settings_of(sections[0]).values())
    shown = [each for each in settings if each.required] or settings[:1]
    section = "{" + ", ".join(f"{each.encode_name}: …" for each in shown) + "}"

    if expected == "array":
        return f"[{section}]"
    is_by_name = not place.endswith("]") and _has_map(_type_at(Book, place))
    return f"{{NAME: {section}}}" if is_by_name else section


def _no_number(path: str, text: str) -> str:
    """Return the error for a text in place of a number.

    The text is quoted only if it looks like a number, because anything else may be a secret on the wrong line.
    """
    ending = path.rpartition("_")[2]
    wanted = f"{path} must be a plain number" + (f", in {_UNITS[ending]}" if ending in _UNITS else "")
    if re.fullmatch(r"-?(0|[1-9]\d{0,14})(\.\d{1,15})?", text):
        return f'{wanted}; remove the quotation marks from "{text}"'
    if (meant := _number_meant(text, ending)) is not None:
        return f"{wanted}; write {meant.normalize():f} instead of {text}"
    if re.fullmatch(r"[\d.]+(-|\.\.| to | )[\d. ]+|[\w.]*[(\[{][\d.]+.*", text):
        return f"{wanted}; a sweep takes a range as FIRST:LAST:STEP, or a list as A,B,C"
    if re.fullmatch(r"\W{0,2}\d[\d\W]{0,20}", text):
        return f"{wanted}; write only digits and a decimal point instead of {text}"
    return wanted


def _steps(place: str) -> list[str]:
    return re.findall(r"\[\.\.\.\]|[^.\[\]]+", place)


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
    text = normalize("NFKC", text).strip().lower()
    text = _DECIMAL_COMMA.sub(r"\1.\2", text)
    written = _WRITTEN.fullmatch(text)
    if written is None:
        return None
    number = Decimal(re.sub("[, ']", "", written["number"]))
    unit = written["unit"]

    if unit in _MS_IN and ending in _MS_IN:
        return round(number * _MS_IN[unit] / _MS_IN[ending], 6)
    factors = {("%", "pct"): 1, ("%", "bps"): 100, ("bps", "bps"): 1, ("k", ending): 1_000, ("", ending): 1}
    return number * factors[unit, ending] if (unit, ending) in factors else None


def _inside(kind: Any, place: str) -> tuple[Any, ...]:  # noqa: ANN401 - any type that a field may have
    """Return the section types, or the allowed values, at a path in the book, such as `models[...].kind`."""
    found = _type_at(kind, place)
    return () if found is None else _parts(found)


def _type_at(kind: Any, place: str) -> Any:  # noqa: ANN401
    """Return the declared type of the last setting in a path, or None if the file chose one of its names."""
    for name in re.findall(r"\w+", re.sub(r"\[.*?\]", "", place)):
        known = [part for part in _parts(kind) if name in _settings_of(part)]
        if not known:
            return None
        kind = _settings_of(known[0])[name].type
    return kind


def _settings_of(kind: object) -> dict[str, FieldInfo]:
    """Return a section's settings by the names that a file gives them. Other types have none."""
    if not (isinstance(kind, type) and hasattr(kind, "__struct_fields__")):
        return {}
    return {each.encode_name: each for each in fields(kind)}


def _parts(kind: Any) -> tuple[Any, ...]:  # noqa: ANN401
    return tuple(part for each in get_args(kind) for part in _parts(each)) or (kind,)


def _has_map(kind: Any) -> bool:  # noqa: ANN401
    return get_origin(kind) is dict or any(map(_has_map, get_args(kind)))
