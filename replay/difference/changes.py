"""What a what-if may change in a book, and the book that results.

The list that fills a form is also the allow-list. It has only numbers, switches and fixed choices, so a change cannot
name code, a file, an address or an environment variable.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from difflib import get_close_matches
from typing import Any, Literal, get_args

import msgspec
from msgspec import inspect

from quorum.books.docstrings import setting_docs
from quorum.books.hints import explained, setting_meant, with_unit
from quorum.connectors.voters import VOTERS
from quorum.display.choices import one_of
from quorum.runs.caveat import CONFIRMABLE
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS, EFFECTS, Reset
from quorum.schemas.book.code import Code
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.book.parse import Scalar, parse_book, restated, with_values
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import BreakerResponse
from quorum.schemas.jsonschema import field_doc
from quorum.series.parameters import Setting, settings_in
from quorum.strategies.host.loading import rule_in
from quorum.strategies.library import file_of_rule, library
from quorum.strategies.runtime import live, require_trusted

SECTIONS = (
    "risk",
    "breakers",
    "exits",
    "strategy",
    "rag",
    "lessons",
    "consensus",
    "analysts",
    "features",
    "text",
    "execution",
    "venue",
)
MAX_LISTED_INSTRUMENTS = 20
PARAMETER = "strategy.with."
ALLOW = "allow."
"""With a code, a switch for that entry of `replay.allow`. A form has no field for a list."""
WITHOUT_RULE = {
    "none": "No rule: only the models' vote counts.",
    "portfolio_vote": "No rule: the models vote on the weights of all instruments.",
}
_EXTERNAL = "The targets that another program has recorded. They cannot react to a change."
_EFFECTS = ", ".join(f"`{action}` {effect}" for action, effect in EFFECTS.items())
_RESETS = "when an `operator` resumes the book, at the `day_end`, or after the `cooldown` of `cooldown_min`"
Kind = Literal["integer", "number", "boolean", "choice"]
_KINDS: dict[type, Kind] = {
    inspect.IntType: "integer",
    inspect.FloatType: "number",
    inspect.DecimalType: "number",
    inspect.BoolType: "boolean",
    inspect.LiteralType: "choice",
}


class WhatIfChange(msgspec.Struct, frozen=True, kw_only=True):
    """The changes with which a backtest is to be repeated (a what-if). Anything left out keeps its original value."""

    settings: dict[str, Scalar | None] = {}
    """New values by path, such as `risk.order_pct`, or `strategy.with.NAME` for a parameter of the rule."""
    models: list[str] | None = None
    """All models that vote: any of the book's own, and built-in voters."""
    rule: str | None = None
    """Name of a rule that comes with Quorum. Another rule than the run's starts from its default parameters."""


class SettingOption(msgspec.Struct, frozen=True):
    """A setting that may be changed, with its value in the run."""

    setting: str
    type: Kind
    value: Scalar | None
    description: str
    nullable: bool = False
    choices: tuple[str, ...] = ()


class ModelOption(msgspec.Struct, frozen=True):
    """A model that may be chosen for a what-if. `votes` says that it voted in the original run.

    With `recorded_only`, only its recorded answers can be used.
    """

    name: str
    kind: str
    votes: bool
    recorded_only: bool


class RuleOption(msgspec.Struct, frozen=True):
    """A rule that may be chosen, with its parameters."""

    name: str
    description: str
    parameters: list[SettingOption]


class Changeable(msgspec.Struct, frozen=True):
    """All that a what-if of one run may change. `rule` names the run's own among the `rules`."""

    settings: list[SettingOption]
    models: list[ModelOption]
    rule: str
    rules: list[RuleOption]


def changeable(book: Book, files: Mapping[str, Code] | None = None) -> Changeable:
    """List what may be changed in a book. `files` may hold more rules. A rule is loaded only if it is trusted."""
    rules = _rules(book, files)
    own = book.strategy
    options = []
    chosen = next(name for name, rule in rules.items() if rule == own.rule)
    for name, rule in rules.items():
        strategy = own if name == chosen else msgspec.structs.replace(own, rule=rule, settings={})
        try:
            options.append(rule_option(name, strategy.rule, strategy.parameters(book.features)))
        except BookError as error:
            if name == chosen:  # the others are voters or risk checks
                options.append(RuleOption(name, str(error), []))
    return Changeable(list(_settings(book)), _models(book), chosen, options)


def _settings(book: Book) -> Iterator[SettingOption]:
    shown = msgspec.structs.replace(book, rag=book.rag or RagSettings())
    docs = setting_docs()
    values = msgspec.to_builtins(shown)
    for section in SECTIONS:
        if section == "rag":
            about = "Hold entries back if similar trades lost. Changing any setting of `rag` also turns it on."
            yield SettingOption("rag", "boolean", book.rag is not None, about)
        for field in msgspec.structs.fields(getattr(shown, section)):
            path = f"{section}.{field.encode_name}"
            value = values[section][field.encode_name]
            types = _alternatives(inspect.type_info(field.type))
            only, *others = (each for each in types if not isinstance(each, inspect.NoneType))
            if path in ("analysts.screen", "consensus.fallback"):
                only = inspect.LiteralType(("", *(model.name for model in _models(book))))
            if type(only) in _KINDS and not others:
                choices = getattr(only, "values", ())
                about = field_doc(type(getattr(shown, section)), field.name, docs)
                yield SettingOption(path, _KINDS[type(only)], value, about, len(types) > 1, choices)
    yield SettingOption("cash", "number", values["cash"], docs["Book.cash"])
    for code, meaning in CONFIRMABLE.items():
        yield SettingOption(ALLOW + code, "boolean", code in book.replay.allow, f"Override a refusal. {meaning}")
    for n, each in enumerate(book.instruments if len(book.instruments) <= MAX_LISTED_INSTRUMENTS else ()):
        about = f"Allow short positions in {each.id}. They pay `venue.borrow_pct`."
        yield SettingOption(f"instruments.{n}.shortable", "boolean", each.shortable, about)
    for rule, row in BREAKERS.items():
        for name, kind, default, about in (
            ("responses", BreakerResponse, row.response, f"What happens when `{row.setting}` is exceeded: {_EFFECTS}."),
            ("resets", Reset, row.reset, f"When the breaker of `{row.setting}` resets: {_RESETS}."),
        ):
            value = values["breakers"][name].get(rule)
            yield SettingOption(
                f"breakers.{name}.{rule}",
                "choice",
                value,
                f"{about} Not set is `{default}`.",
                nullable=True,
                choices=get_args(kind),
            )


def _alternatives(kind: inspect.Type) -> list[inspect.Type]:
    if isinstance(kind, inspect.Metadata):
        return _alternatives(kind.type)
    if isinstance(kind, inspect.UnionType):
        return [each for part in kind.types for each in _alternatives(part)]
    return [kind]


def _models(book: Book) -> list[ModelOption]:
    """List the models that vote first, in their order, which decides whose answer is waited for."""
    kinds = {name: name for name in VOTERS} | {name: model.kind for name, model in book.models.items()}
    names = [name for name in dict.fromkeys((*book.analysts.models, *kinds)) if name in kinds]
    return [ModelOption(name, kinds[name], name in book.analysts.models, kinds[name] not in VOTERS) for name in names]


def _rules(book: Book, files: Mapping[str, Code] | None = None) -> dict[str, str | Code]:
    rules: dict[str, str | Code] = {name: name for name in (DEFAULT_RULE, *WITHOUT_RULE)}
    rules |= {name: code for name, code in library().items() if name not in rules} | dict(files or {})
    own = book.strategy.rule
    return rules if own in rules.values() else {str(own): own, **rules}


def rule_option(name: str, rule: str | Code, values: Mapping[str, float]) -> RuleOption:
    """Describe a rule, with `values` in place of its defaults. Raises BookError unless it is a trusted rule."""
    code = file_of_rule(rule)
    if code is None:
        return RuleOption(name, WITHOUT_RULE.get(str(rule), _EXTERNAL), [])
    about = ["A rule of your own."]
    settings = []
    if code.files is None:  # loading a model would run its libraries
        require_trusted(code)
        defined = live()(code)
        found = rule_in(code, defined)
        about = [" ".join(str(each).split()) for each in (defined.get("__doc__"), found.function.__doc__) if each]
        settings = settings_in(found())
    helps = {each.path: _help_of(each) for each in settings}
    values = {**{each.path: each.value for each in settings}, **values}
    parameters = [SettingOption(PARAMETER + path, "number", x, helps.get(path, "")) for path, x in values.items()]
    return RuleOption(name, " ".join(about), parameters)


def _help_of(setting: Setting) -> str:
    """Return what the docstring of a setting's rule or indicator says about it."""
    parent, _, name = setting.path.rpartition(".")
    owner = setting.owner
    if owner is None:
        return f"The `{name}` of `{parent}`."
    said = _said_about(name, owner.function.__doc__ or "", or_summary=bool(parent))
    return said if said and not parent else f"The `{name}` of `{owner.name}`. {said}".strip()


def _said_about(name: str, docstring: str, *, or_summary: bool) -> str:
    """Return a parameter's entry under `Args`, or else the first sentence that names it, or else the summary."""
    description, _, arguments = docstring.partition("Args:")
    if entry := re.search(rf"(?m)^( +){name}: (.*(?:\n\1 .*)*)", arguments):
        return " ".join(entry[2].split())
    sentences = re.split(r"(?<=\.) ", " ".join(description.split()))
    return next((each for each in sentences if f"`{name}`" in each), sentences[0] if or_summary else "")


def changed_book(book: Book, change: WhatIfChange, rule_file: Code | None = None, named: Collection[Code] = ()) -> Book:
    """Return a run's book with a change. `rule_file` is a rule that the user named on the command line.

    The result is safe to replay, wherever the run came from: it asks no outside model, and its rules are trusted or
    `named`. Raises BookError otherwise, and if the change is not allowed or the settings contradict each other. Runs no
    code.
    """
    check_allowed(book, change.settings)
    data = restated(msgspec.to_builtins(book))
    data["instruments"] = list(data["instruments"])
    rule: str | Code = rule_file or book.strategy.rule
    if change.rule is not None:
        rule = _rules(book)[one_of(_rules(book), change.rule, "rule")]
    if rule != book.strategy.rule:
        data = with_values(data, {"strategy.rule": rule})
    if change.models is not None:
        known = [model.name for model in _models(book)]
        data = with_values(data, {"analysts.models": [one_of(known, name, "model") for name in change.models]})
    data = _with_settings(data, change.settings)
    for name in (*data["analysts"]["models"], data["analysts"]["screen"]):
        if name in VOTERS:
            data["models"].setdefault(name, {"kind": name})
    has_outside = any(model.is_outside for model in book.models.values())
    if book.on_unrecorded == "fail" or (book.on_unrecorded == "ask" and has_outside):
        data["on_unrecorded"] = "fallback"
    try:
        changed = parse_book(data)
    except BookError as error:
        raise explained(error, data) from None
    for code in (changed.strategy.rule, changed.risk.code):
        if isinstance(code, Code):
            require_trusted(code, [rule_file, *named] if rule_file else named)
    return changed


def _with_settings(data: dict[str, Any], settings: Mapping[str, Scalar | None]) -> dict[str, Any]:
    """Return a book's file with new values. `rag` is a switch. A breaker's null response or reset is its default."""
    switches = {path: value for path, value in settings.items() if path.startswith(ALLOW)}
    data = with_values(data, {path: value for path, value in settings.items() if path not in {"rag", *switches}})
    data["replay"]["allow"] = allowed_codes(data["replay"]["allow"], switches)
    if "rag" in settings:
        if not isinstance(settings["rag"], bool | None):
            raise BookError(f"rag: {settings['rag']!r} is neither true nor false")
        data["rag"] = (data["rag"] or {}) if settings["rag"] else None
    for name in ("responses", "resets"):
        data["breakers"][name] = {rule: value for rule, value in data["breakers"][name].items() if value is not None}
    return data


def allowed_codes(own: Collection[str], switches: Mapping[str, object]) -> list[str]:
    """Return a book's `replay.allow` after switches such as `allow.split` are set. Raises BookError."""
    is_allowed = dict.fromkeys(own, True)
    for path, value in switches.items():
        if not isinstance(value, bool):
            raise BookError(f"{path}: {value!r} is neither true nor false")
        is_allowed[path.removeprefix(ALLOW)] = value
    return [code for code, is_on in is_allowed.items() if is_on]


def check_allowed(book: Book, paths: Collection[str]) -> None:
    """Raise BookError unless a what-if may change all these settings, which are given as dotted paths."""
    allowed = [option.setting for option in _settings(book)]
    for path in paths:
        if path not in allowed and not re.fullmatch(rf"{re.escape(PARAMETER)}[\w.]+", path):
            meant = setting_meant(path)
            close = [with_unit(meant)] if meant in allowed else get_close_matches(path, allowed, n=1, cutoff=0.8)
            advice = f"did you mean {close[0]}?" if close else "use `quorum replay BOOK.yaml --set PATH=VALUE`"
            if "." not in path and not close:
                advice = f"if it is a parameter of the rule, write {PARAMETER}{path}, or else {advice}"
            raise BookError(
                f"{path!r} is not a setting that a what-if can change; {advice}", code="unchangeable", setting=path
            )


def without_voters(book: Book, without: Collection[str]) -> tuple[Book, list[str]]:
    """Remove these models from a book's voters and model trials.

    Return the book and its remaining voters. Raises BookError.
    """
    candidates = book.rollout.candidates
    known = [*book.analysts.models, *(each.model for each in candidates)]
    dropped = {one_of(known, name, "voting model") for name in without}
    kept = tuple(each for each in candidates if dropped.isdisjoint((each.model, each.replaces)))
    book = msgspec.structs.replace(book, rollout=msgspec.structs.replace(book.rollout, candidates=kept))
    return book, [name for name in book.analysts.models if name not in dropped]
