"""Writes a new book: the few settings that most people change, or the same book with every setting."""

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from pathlib import Path
from textwrap import dedent
from typing import Any

import msgspec
import yaml

from quorum.archive.calendars import with_calendars
from quorum.books.definitions import defined
from quorum.books.docstrings import setting_docs
from quorum.books.fitting import Fitted
from quorum.books.read_errors import reading
from quorum.display.output import json_text
from quorum.files.atomic_writes import atomic_write
from quorum.files.overwriting import check_overwrite, loss_of_file
from quorum.files.strict_yaml import parse_yaml
from quorum.files.written import is_edited, remember
from quorum.schemas.book.bar_defaults import DAY_MIN, LONG_BAR_MIN
from quorum.schemas.book.idle import without_mark
from quorum.schemas.book.jsonschema import book_schema, entry_of, settings_in, summary_of
from quorum.schemas.book.origins import ORIGINS, entries_of
from quorum.schemas.book.parse import parse_book
from quorum.schemas.book.required_limits import suggested_limits
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.errors import BookError, FileAccess
from quorum.schemas.jsonschema import Schema

_SCHEMA_TITLE = b'"title": "Quorum book"'
SCHEMA_FILE = "book.schema.json"
"""Written beside the book, so that editors find it offline and wherever the folder is moved."""
MAX_LINES = 30
"""Longest starter book. Instruments that would make it longer are listed in a file of their own."""
COMMENT_COLUMN = 32
ABOUT_INSTRUMENTS = "with what the archive does not define; `shortable: false` drops all shorts"
MODES = {
    "consensus": "enter when vote and rule agree, exit when the vote turns",
    "override": "like consensus, but a very confident vote acts at once",
    "advisory": "the rule trades; the vote may veto an entry",
}
VOTERS = {
    "vader": "tone of the texts, by a lexicon for social media",
    "finance": "tone of the texts, by a model of financial headlines",
    "trend": "moving averages, RSI and returns",
}
HOSTED_EXAMPLE = "  # mine: {kind: openai, model_id: MODEL}   (or anthropic, bedrock, local, python)"
NO_LIMITS = "# No limit or breaker is on. `risk` and `breakers` set them, and real money requires them."
HORIZON_MIN = 5 * DAY_MIN
VOLUME_CAP = {"max_volume_pct": 10.0}

Line = tuple[str, str]
"""A line of YAML and its comment."""
SECTIONS = {
    "follow": "live sources, for `quorum ask`, `paper` and `live`",
    "text": "how late a story may come, and how long it is shown",
    "instruments": "news is found by `name` and `aliases`; without shorts, SELL only closes",
    "models": "each may get its own `role` and `inputs`",
    "analysts": "",
    "consensus": "votes needed for a signal",
    "holdings": "what you really hold",
}
"""The sections of a book for tickers that `quorum ask` keeps up to date, with their comments."""
ABOUT_SUCCESSOR = {
    "cash": "your cash, and the present value of `holdings`",
    "continues": "the league begins with this folder's record",
    "candidates": "they answer and are scored, but have no vote",
    "managed": "the book takes these over, places their stops, and may sell them",
    "confirm_real_entries": "each entry waits for your tap; false lets the book enter alone",
    "accounts": "REAL MONEY under `quorum live`; `quorum paper` simulates it",
    "other_holdings": "what the account holds before the book starts",
}
FOLDED_CHARS = 90
ABOUT_ORIGINS = "# What Quorum chose. Real money needs your own choice: change a value above, or delete the next line."
ASSUMED = "cash=", "features.ema_", "risk.", "breakers."
FROM_DATA = "currency=", "periods_per_year=", "features.bar_s="
"""How the entries of a new book's values begin, by their origin."""


def book_yaml(
    name: str,
    fitted: Fitted,
    mode: str,
    archive: str,
    *,
    file: str,
    rule: str = "",
    title: str = "",
    full: bool = False,
    has_portfolio: bool | None = None,
    schema: str = SCHEMA_FILE,
    costs: Mapping[str, float] | None = None,
) -> str:
    """Return the YAML of a new book. Raises BookError if the arguments make no valid book; `rule` is not checked.

    With a `rule` and without a `mode`, the rule trades alone and without risk limits. A book with voters gets limits
    and breakers, and does not short spot instruments. `full` writes every setting, and not just the common ones. All
    instruments are listed; `shortened` moves a long list to a file of its own. Without `costs`, the book pays the
    default fees.
    """
    if mode and mode not in MODES:
        raise BookError(f"--mode {mode!r} is not a mode; use one of {', '.join(MODES)}")
    if has_portfolio is None:  # the rule has not been read yet, and a portfolio's limits are valid with any rule
        has_portfolio = bool(rule)
    votes = bool(mode) or rule in ("", "portfolio_vote")
    text = _text(
        *_account(name, fitted, archive, shorts_spot=not votes, has_averages=votes),
        *_strategy((mode or "consensus") if votes else "", rule),
        *(_voters(has_texts=fitted.has_texts) if votes else ()),
        *(_limits(fitted, has_portfolio=has_portfolio) if votes else [(NO_LIMITS, "")]),
        _venue({**(costs or {}), **(VOLUME_CAP if votes else {})}),
    )
    with reading(Path(file)):  # it may have too many instruments
        text += _text(*_origins(parse_yaml(text), has_rule=bool(rule)))
        written = defined(parse_yaml(text), fitted.definitions)
    book = parse_book(with_calendars(written) | {"strategy": written["strategy"] | {"rule": DEFAULT_RULE}})
    if full:
        values = msgspec.to_builtins(book, builtin_types=(Decimal,)) | {"calendars": {}}
        written[ORIGINS] = values[ORIGINS]
        text = _text(*_every_setting(book_schema(setting_docs()), values, written))
    about = f"{title} Run it: quorum replay {file}" if title else f"Run it: quorum replay {file}"
    more = "" if full or title else "   (`quorum new --full` writes every other setting)"
    return f"# yaml-language-server: $schema={schema}\n# {about}{more}\n{text}"


def ticker_yaml(file: Path, settings: Mapping[str, Any], fitted: Fitted, remarks: Sequence[str] = ()) -> str:
    """Return the YAML of a new book for some tickers, in which the models' vote alone decides, once a day.

    `settings` has its name, archive, replay, follow, instruments and models, and may have `text` and more for
    `analysts`.
    `remarks` become comments at the top.
    """
    models = settings["models"]
    text = _text(
        (f"name: {_flow(settings['name'])}", ""),
        (f"archive: {_flow(settings['archive'])}", "what was downloaded"),
        ("replay:", "the period, and where answers are kept so that each is paid once"),
        (f"  {_flow(settings['replay'])}", ""),
        *_section("follow", settings["follow"]),
        (f"currency: {_flow(fitted.currency)}", ""),
        (f"cash: {fitted.cash}", ""),
        (f"periods_per_year: {fitted.periods_per_year}", "trading days, for annualized metrics"),
        *_section("instruments", settings["instruments"]),
        (f"features: {{bar_s: {fitted.bar_s}}}", "one bar and one question a day"),
        *(_section("text", settings["text"]) if "text" in settings else ()),
        *_section("models", models),
        *_section("analysts", {"models": list(models), **settings.get("analysts", {})}),
        *_section("consensus", {"agree": len(models) // 2 + 1}),
        ("strategy:", ""),
        ("  rule: none", "the vote alone decides"),
        (f"  bias_ttl_min: {HORIZON_MIN}", "the horizon of a vote: five trading days"),
        ("  stop_atr: 3.0", "stop-loss, in average true ranges from the entry"),
        ("# budget: {per_day_usd: 5}", "write one, and up to that much is spent without asking"),
        *_limits(fitted, has_portfolio=False),
        _venue({}),
    )
    text += _text(*_origins(parse_yaml(text), has_rule=True))
    heading = f"yaml-language-server: $schema={SCHEMA_FILE}", f"Run it: quorum replay {file.name}", *remarks
    return "".join(f"# {line}\n" for line in heading) + text


def successor_yaml(settings: Mapping[str, Any], remarks: Sequence[str]) -> str:
    """Return the YAML of a book that continues a folder of `quorum ask`. `remarks` become comments at the top."""
    lines: list[Line] = []
    for name, value in without_mark(settings).items():
        if name in ("instruments", "models"):
            lines += _section(name, value)
        elif name == ORIGINS:
            lines += _listed_origins(value)
        else:
            lines += _unfolded(name, value)
    heading = f"yaml-language-server: $schema={SCHEMA_FILE}", *remarks
    return "".join(f"# {line}\n" for line in heading) + _text(*lines)


def _origins(written: Mapping[str, Any], *, has_rule: bool) -> Iterator[Line]:
    """Yield the section `origins` of a new book. `has_rule` says whether its user has chosen the rule."""
    assumed = ASSUMED if has_rule else (*ASSUMED, "strategy.rule")
    entries = list(entries_of(written))
    lists = {"assumed": assumed, "from_data": FROM_DATA}
    yield from _listed_origins({name: [e for e in entries if e.startswith(paths)] for name, paths in lists.items()})


def _listed_origins(origins: dict[str, Any]) -> Iterator[Line]:
    yield ABOUT_ORIGINS, ""
    yield f"{ORIGINS}: {_flow(origins)}", ""  # on one line, which is easy to delete


def _unfolded(name: str, value: object) -> Iterator[Line]:
    """Yield a setting on one line, or a section with a line for each of its settings if it is long or has a comment."""
    line = f"{_flow(name)}: {_flow(value)}"
    if not isinstance(value, dict) or (len(line) <= FOLDED_CHARS and value.keys().isdisjoint(ABOUT_SUCCESSOR)):
        yield line, ABOUT_SUCCESSOR.get(name, "")
        return
    yield f"{_flow(name)}:", ABOUT_SUCCESSOR.get(name, "")
    for key, each in value.items():
        yield from _indented("  ", _unfolded(key, each))


def with_sections(text: str, sections: Mapping[str, Any]) -> str:
    """Return a book's YAML with new values for some of the sections in `SECTIONS`. All other lines stay as they are."""
    for name, value in sections.items():
        written = _text(*_section(name, value))
        found = re.search(rf"(?m)^{name}:.*\n?(?:(?:\s*(?:#.*)?\n)*[ -].*\n?)*", text)
        text = text[: found.start()] + written + text[found.end() :] if found else f"{text.rstrip()}\n{written}"
    return text


def _section(name: str, value: Any) -> Iterator[Line]:  # noqa: ANN401 - any value of a book's file
    """Yield one of `SECTIONS`, with a line for each instrument or model."""
    if name == "instruments":
        yield f"{name}:", SECTIONS[name]
        yield from ((f"  - {_flow(each)}", "") for each in value)
    elif name == "models":
        yield f"{name}:", SECTIONS[name]
        yield from ((f"  {_flow(model)}: {_flow(each)}", "") for model, each in value.items())
    else:
        yield f"{name}: {_flow(value)}", SECTIONS[name]


def shortened(path: Path, text: str) -> dict[Path, str]:
    """Return a new book's files by path. A long list of instruments is moved into a file of its own."""
    if text.count("\n") <= MAX_LINES:
        return {path: text}
    listed = path.with_suffix(".instruments.yaml")
    before, instruments, after = re.split(r"(?m)^instruments:.*\n((?:  - .*\n)+)", text)
    reference = _text((f"instruments: {_flow(listed.name)}", "the file that lists them"))
    about = f"# The instruments of {path.name}, {ABOUT_INSTRUMENTS}.\n"
    return {path: before + reference + after, listed: about + dedent(instruments)}


def check_new_book(path: Path) -> None:
    """Raise BookError if the file exists, unless the user agrees to lose it."""
    check_overwrite(path, loss_of_file(path), BookError)


def write_book(files: Mapping[Path, str]) -> None:
    """Write the files of a book, and the JSON Schema beside them, unless the user has their own file of that name.

    Raises BookError if `check_new_book` does, or if a file cannot be written.
    """
    for path in files:
        check_new_book(path)
    book = next(iter(files))
    with FileAccess(book, "written", BookError):
        book.parent.mkdir(parents=True, exist_ok=True)
        schema = book.with_name(SCHEMA_FILE)
        is_ours = not schema.is_file() or (_SCHEMA_TITLE in schema.read_bytes() and not is_edited(schema))
        schemas = {schema: json_text(book_schema(setting_docs()))} if is_ours else {}
        for path, text in {**schemas, **files}.items():
            with atomic_write(path) as part:
                part.write_text(text, encoding="utf-8")
        remember(schemas)


def _account(name: str, fitted: Fitted, archive: str, *, shorts_spot: bool, has_averages: bool) -> Iterator[Line]:
    fast, slow = fitted.averages
    yield f"name: {_flow(name)}", ""
    yield f"archive: {_flow(archive)}", "market data and texts, relative to this file"
    yield f"currency: {_flow(fitted.currency)}", ""
    yield f"cash: {fitted.cash}", ""
    if fitted.periods_per_year != Fitted(()).periods_per_year:
        yield f"periods_per_year: {fitted.periods_per_year}", "trading days, for annualized metrics"
    yield "instruments:", ABOUT_INSTRUMENTS
    for each in fitted.instruments:
        shorts = {"shortable": each.get("shortable", shorts_spot)} if each.get("traded", True) else {}
        yield f"  - {_flow(each | shorts)}", ""
    averages = {"ema_fast": fast, "ema_slow": slow} if has_averages else {}
    about = "bar in seconds, averages in bars" if has_averages else "bar in seconds"
    yield f"features: {_flow({'bar_s': fitted.bar_s} | averages)}", about
    checked = {"crash_move_pct": fitted.crash_move_pct} if fitted.crash_move_pct else {}
    yield f"text: {_flow({'keys': fitted.keys} | checked)}", "use only texts about these"


def _strategy(mode: str, rule: str) -> Iterator[Line]:
    """Yield the section `strategy`; without a mode, for a book that has no voters."""
    yield "strategy:", ""
    yield f"  mode: {mode or 'advisory'}", MODES.get(mode, "there are no voters, so the rule trades alone")
    yield f"  rule: {_flow(rule or DEFAULT_RULE)}", "a Python file, or a name from `quorum strategy list`"
    if rule:
        yield "  with: {}", "values for the rule's parameters"
    else:
        yield "  stop_atr: 10.0", "stop-loss, in average true ranges from the entry"
        yield "  take_profit_atr: 20.0", "take-profit, in average true ranges from the entry"


def _voters(*, has_texts: bool) -> Iterator[Line]:
    asked = list(VOTERS) if has_texts else ["trend"]
    yield "models:", "voters that `analysts` may ask; the built-in ones work offline"
    yield from ((f"  {name}: {{kind: {name}}}", VOTERS[name]) for name in asked)
    yield HOSTED_EXAMPLE, ""
    who = "who votes" if has_texts else "there are no texts, so one voter decides on prices"
    yield f"analysts: {_flow({'models': asked})}", who
    consensus = {"agree": len(asked) // 2 + 1, "min_confidence": 0.2, "disagreement_alert_min": 60}
    yield f"consensus: {_flow(consensus)}", "votes needed for a signal"


def _limits(fitted: Fitted, *, has_portfolio: bool) -> Iterator[Line]:
    limits = suggested_limits(len(fitted.instruments), fitted.flash_move_pct, has_portfolio=has_portfolio)
    breakers = limits["breakers"] | {"max_failed_votes": 20, "max_rolling_loss_pct": 5.0}
    if fitted.bar_s < 60 * LONG_BAR_MIN:  # a long bar does not show a move of five minutes
        breakers["max_move_pct"] = 10.0
    named = [f"{name}: {value}" for name, value in breakers.items()]
    yield "risk:", "size and limits, in percent of equity"
    yield f"  {_flow(limits['risk'])}", ""
    yield "breakers:", "the book has only these; none blocks an exit"
    yield f"  {{{', '.join(named[:4])},", ""
    yield f"   {', '.join(named[4:])}}}", ""


def _venue(settings: Mapping[str, float]) -> Line:
    """Return the section `venue`. The default fee is only a comment, so that results go on naming it as assumed."""
    default_bps = VenueSettings().taker_bps
    if not settings:
        return f"# venue: {{taker_bps: {default_bps:g}}}", "the default fee, in basis points; state your broker's"
    if "taker_bps" in settings:
        return f"venue: {_flow(settings)}", "simulated costs"
    return f"venue: {_flow(settings)}", f"simulated fills; add your broker's fee as `taker_bps`, or pay {default_bps:g}"


def _every_setting(section: Schema, values: dict[str, Any], written: dict[str, Any]) -> Iterator[Line]:
    """Yield a section's settings: as the short book has `written` them, or else with the `values` that result.

    The settings of a list's or map's entries, and of a section that is off, follow as comments.
    """
    settings = list(settings_in(section).items())
    is_book = "title" in section
    if is_book:
        settings.sort(key=lambda named: bool(settings_in(named[1])))  # plain values before sections
    for name, setting in settings:
        value = written.get(name, values.get(name))
        about = _comment(setting)
        if not settings_in(setting):
            yield f"{name}: {_flow(value)}", about
            continue
        is_section = "properties" in setting and value is not None
        if is_book:
            yield "", ""
        yield f"{name}:" if is_section or value else f"{name}: {_flow(value)}", about
        if is_section:
            yield from _indented("  ", _every_setting(setting, values[name], written.get(name, {})))
            continue
        if isinstance(value, dict):
            yield from ((f"  {key}: {_flow(entry)}", "") for key, entry in value.items())
        else:
            yield from ((f"  - {_flow(entry)}", "") for entry in value or ())
        yield from _indented("  # ", _blank_form(setting))


def _blank_form(section: Schema) -> Iterator[Line]:
    """Yield the settings of a section, or of one entry of a list or map, with their defaults."""
    if entry_of(section) is not section:
        yield "-" if "items" in section else "NAME:", ""
        yield from _indented("  ", _blank_form(entry_of(section)))
        return
    for name, setting in settings_in(section).items():
        if settings_in(setting):
            yield f"{name}:", _comment(setting)
            yield from _indented("  ", _blank_form(setting))
        else:
            yield f"{name}: {_flow(setting['default']) if 'default' in setting else 'REQUIRED'}", _comment(setting)


def _comment(setting: Schema) -> str:
    choices = " | ".join(map(_flow, setting.get("enum", ())))
    return summary_of(setting) + (choices and f" ({choices})")


def _indented(prefix: str, lines: Iterator[Line]) -> Iterator[Line]:
    return ((prefix + line, comment) for line, comment in lines)


def _text(*lines: Line) -> str:
    return "".join(f"{line:{COMMENT_COLUMN}}  # {comment}\n" if comment else f"{line}\n" for line, comment in lines)


def _flow(value: object) -> str:
    """Return a value as YAML on one line, quoted where needed."""
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_flow(name)}: {_flow(each)}' for name, each in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_flow, value))}]"
    if isinstance(value, Decimal):
        return f"{value:f}"
    return _scalar(value)


@lru_cache(256, typed=True)  # each of thousands of instruments has the same names
def _scalar(value: object) -> str:
    listed: str = yaml.safe_dump([value], default_flow_style=True, width=1_000_000, allow_unicode=True)
    return listed.strip()[1:-1]
