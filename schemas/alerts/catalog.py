"""Makes the fields of an alert from its code and facts. No other code words an alert."""

from collections.abc import Mapping
from decimal import Decimal
from math import isfinite
from string import Formatter
from typing import Any

from quorum.schemas.alerts.commands import COMMAND_ALERTS
from quorum.schemas.alerts.desk import DESK_ALERTS
from quorum.schemas.alerts.problems import PROBLEMS
from quorum.schemas.alerts.rows import AlertRow
from quorum.schemas.alerts.workers import WORKER_ALERTS
from quorum.schemas.fields import MAX_NOTE_CHARS, Fact

ALERTS: dict[str, AlertRow] = DESK_ALERTS | COMMAND_ALERTS | WORKER_ALERTS

type GivenFact = str | int | float | Decimal | Problem
"""A fact as the code that raises an alert has it."""


class Problem:
    """A cause of an alert or a refusal: a code of the table `PROBLEMS`, and its facts."""

    __slots__ = "code", "facts"

    def __init__(self, code: str, /, **facts: GivenFact) -> None:
        self.code = code
        self.facts = stored_facts(facts)

    def __str__(self) -> str:
        """Return the problem as a clause, for people."""
        return sentence_of(PROBLEMS[self.code], self.facts)

    def __repr__(self) -> str:
        """Return the code and the facts."""
        return f"Problem({self.code!r}, {self.facts})"


class Alert:
    """A code of the table `ALERTS` and its facts, with all that follows from them."""

    __slots__ = "code", "facts", "kind", "severity", "text"

    def __init__(self, code: str, /, **facts: GivenFact) -> None:
        row = ALERTS[code]
        self.code = code
        self.facts = stored_facts(facts)
        self.severity = row.severity
        self.kind = row.kind
        self.text = sentence_of(row.sentence, self.facts)[:MAX_NOTE_CHARS]

    def fields(self) -> dict[str, Any]:
        """Return the fields of the event `AlertRaised`, apart from those of every event."""
        return {"code": self.code, "facts": self.facts, "severity": self.severity, "kind": self.kind, "text": self.text}


def alert_fields(code: str, /, **facts: GivenFact) -> dict[str, Any]:
    """Return the fields of an `AlertRaised`, for code that emits the event at once."""
    return Alert(code, **facts).fields()


def stored_facts(facts: Mapping[str, GivenFact]) -> dict[str, Fact]:
    """Return facts as bounded JSON scalars. A problem becomes its code, and its own facts join the others."""
    stored: dict[str, Fact] = {}
    for name, value in facts.items():
        match value:
            case Problem():
                stored |= value.facts | {name: value.code}
            case str():
                stored[name] = value[:MAX_NOTE_CHARS]
            case Decimal():
                stored[name] = str(value)
            case float():  # it may be one of numpy's, and JSON has no NaN
                stored[name] = float(value) if isfinite(value) else str(value)
            case _:
                stored[name] = value
    return stored


def sentence_of(template: str, facts: Mapping[str, Fact]) -> str:
    """Return a template filled with facts. `AlertRow.sentence` describes its formats."""
    words = []
    for literal, name, spec, _ in Formatter().parse(template):
        words.append(literal)
        if name:
            words.append(_worded(facts[name], spec or "", facts))
    return "".join(words)


def _worded(value: Fact, spec: str, facts: Mapping[str, Fact]) -> str:
    """Return one fact in the format `spec`."""
    if spec == "why":
        return sentence_of(PROBLEMS[str(value)], facts)
    if spec[:1] == "?":
        return spec[1:].replace("…", str(value)) if value else ""

    # A decimal is stored as a string, like every decimal of an event. So is a float that is not finite.
    if spec and isinstance(value, str):
        return format(Decimal(value) if spec == "f" else float(value), spec)
    return format(value, spec)
