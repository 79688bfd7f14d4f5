"""Finds the settings that differ between runs, so that a list of runs can be sorted by them."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache
from typing import Any

import msgspec

from quorum.api.listing import ServedBook
from quorum.replay.difference.changes import PARAMETER, SECTIONS, rule_option
from quorum.schemas.book.bar_defaults import defaults_for
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError

Value = float | bool | str | None
DEFAULT = "default"
"""Stands for the default of a rule that is not trusted. Reading the number would run the rule's file."""
_of_bars = lru_cache(defaults_for)


class DifferingSettings(msgspec.Struct, frozen=True):
    """The settings in which runs differ. Each has one value for each of the `runs`, or null if it is not set there."""

    runs: list[str]
    settings: dict[str, list[Value]]
    """By path. The parameters of rules come first, and then the settings with the most different values."""
    tuned: list[str]
    """The settings that differ even between runs with the same rule and instruments."""


def differing_settings(runs: Sequence[ServedBook]) -> DifferingSettings:
    """Compare the books of runs. A rule's parameter is compared only among the runs whose rule has it."""
    parameters = {path: x for path, x in _parameters(runs) if len(set(x) - {None}) > 1}
    others = {path: x for path, x in _settings(runs) if len(set(x)) > 1 and not _follows_bars(path, x, runs)}
    ranked = dict(each for part in (parameters, others) for each in sorted(part.items(), key=lambda x: -len(set(x[1]))))
    ideas = [(run.rule, run.summary and run.summary.instruments) for run in runs]
    tuned = [path for path, values in ranked.items() if len(set(zip(ideas, values, strict=True))) > len(set(ideas))]
    return DifferingSettings([run.id for run in runs], ranked, tuned)


def _follows_bars(path: str, values: list[Value], runs: Sequence[ServedBook]) -> bool:
    """Return whether a setting differs only because its default depends on the length of the bars."""
    lengths_s = (run.sections["features"].bar_s for run in runs)
    return all(_of_bars(bar_s).get(path, ...) == value for bar_s, value in zip(lengths_s, values, strict=True))


def _settings(runs: Sequence[ServedBook]) -> Iterator[tuple[str, list[Value]]]:
    yield "cash", [float(run.sections["cash"]) for run in runs]
    for name in SECTIONS:
        sections = [run.sections[name] for run in runs]
        if sections[1:] != sections[:-1]:
            for field in msgspec.structs.fields(next(filter(None, sections))):
                values = [getattr(each, field.name, None) for each in sections]
                if field.name != "rule" and all(isinstance(each, Value | int | Decimal) for each in values):
                    yield f"{name}.{field.encode_name}", [float(x) if isinstance(x, Decimal) else x for x in values]


def _parameters(runs: Sequence[ServedBook]) -> Iterator[tuple[str, list[Value]]]:
    strategies = [run.sections["strategy"] for run in runs]
    by_rule: dict[Code | None, dict[str, Any]] = {}
    for each in strategies:
        if each.code not in by_rule:
            by_rule[each.code] = {}
            with suppress(BookError):
                by_rule[each.code] |= _defaults(each.code) if each.code else {}
        for name in each.settings:
            by_rule[each.code].setdefault(name, DEFAULT)
    values = [by_rule[each.code] | each.settings for each in strategies]
    for name in dict.fromkeys(name for defaults in by_rule.values() for name in defaults):
        yield PARAMETER + name, [each.get(name) for each in values]


@lru_cache(maxsize=256)
def _defaults(rule: Code) -> dict[str, Any]:
    return {each.setting.removeprefix(PARAMETER): each.value for each in rule_option("", rule, {}).parameters}
