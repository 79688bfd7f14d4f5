"""Reduces a run to digests of how it traded, and to a text that two commits can compare with `diff`."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book, settings_of
from tests.simulation.hostile import START

RECORD = Path(__file__).with_name("digests")
UNTRACED_SETTINGS = (
    "risk.confidence_threshold",
    "risk.log_checks",
    "text.corroborate_min",
    "text.similar_pct",
)
"""Settings that no book varies on its own."""
FIELDS = {
    "OrderRequested": (
        "orders",
        """id instrument side order_type quantity role limit_price trigger_price trigger_distance protects max_notional
        reduce_only place_by expires_at post_only replaces exit_kind""",
    ),
    "CancelRequested": ("orders", "instrument order"),
    "ReleaseRequested": ("orders", "instrument price"),
    "OrderFilled": ("fills", "key occurred_at order side quantity price fee leaves_quantity liquidity"),
    "FundingPaid": ("fills", "key amount"),
    "PositionAdjusted": ("fills", "key quantity price"),
    "EquityMarked": ("equity", "equity cash unrealised_pnl realised_pnl fees gross_exposure"),
}
"""By event type: its digest, and the fields that count besides its time. Causes and wording are not trades."""
IDS = ("id", "order", "protects", "replaces")
DERIVED_ID = re.compile(r"\b[0-9a-f]{32}\b")
TIME = re.compile(r"\b1[7-9]\d{17}\b")
UNTRACED = ("type", "id", "book", "seq", "observed_at", "signature", "prompt_sha256", "model_sha256", "prompt_version")


class Digests(NamedTuple):
    """How a book traded."""

    orders: str
    fills: str
    equity: str


def digests_of(events: Iterable[Event]) -> Digests:
    """Return the number and a hash of a run's orders and cancels, of its fills, and of its equity marks."""
    lines: dict[str, list[str]] = {name: [] for name in Digests._fields}
    numbers = {"": 0}

    def plain(name: str, value: Any) -> object:
        if name in IDS:
            return numbers.setdefault(value, len(numbers))
        return value.as_integer_ratio() if isinstance(value, Decimal) else value

    for event in events:
        if (kind := type(event).__name__) in FIELDS:
            digest, names = FIELDS[kind]
            values = [plain(name, getattr(event, name)) for name in names.split()]
            lines[digest].append(repr((kind, event.observed_at, values)))
    return Digests(*(f"{len(each)}:{sha256(repr(each).encode()).hexdigest()[:8]}" for each in lines.values()))


def read_record() -> dict[int, Digests]:
    """Return the recorded digests by book."""
    rows = (line.split() for line in RECORD.read_text(encoding="utf-8").splitlines() if not line.startswith("#"))
    return {int(number): Digests(*digests) for number, *digests in rows}


def write_record(record: dict[int, Digests]) -> None:
    """Replace the recorded digests."""
    lines = [f"{number} {' '.join(record[number])}\n" for number in sorted(record)]
    RECORD.write_text("".join(["# book, then count:hash of its orders, fills and equity marks\n", *lines]), "utf-8")


def trace(book: Book, events: Sequence[Event]) -> Iterator[str]:
    """Yield one line per event. An id becomes its event's type and time, so an extra event renames no later one."""
    names: dict[str, str] = {}
    taken: Counter[str] = Counter()
    settings = _flat(msgspec.json.decode(settings_of(Book(name="", instruments=()))))

    def name(ident: str, kind: str, at: int) -> str:
        if ident not in names:
            taken[label := f"{kind}@{_time(at)}"] += 1
            names[ident] = label if taken[label] == 1 else f"{label}#{taken[label]}"
        return names[ident]

    for event in events:  # first, because a stop names its entry before that is sent
        name(event.id, type(event).__name__, event.observed_at)
    for event in events:
        fields, at = msgspec.to_builtins(event), event.observed_at
        if "settings" in fields:
            before, after = settings, _flat(msgspec.json.decode(fields["settings"]))
            fields["settings"] = {
                path: x for path, x in after.items() if before.get(path) != x and path not in UNTRACED_SETTINGS
            }
            settings = after if fields["type"] == "BookChanged" else before
        if "prompt" in fields:
            fields["prompt"] = [part for part in fields["prompt"] if part["part"] != "instruction"]
        if fields["occurred_at"] == at:
            del fields["occurred_at"]
        label = names[event.id]
        text = " ".join(f"{key}={value}" for key, value in fields.items() if key not in UNTRACED)
        text = DERIVED_ID.sub(lambda found, at=at: name(found[0], "id", at), text)  # type: ignore[misc]
        yield f"{label} {TIME.sub(lambda found: _time(int(found[0])), text)}".replace("\n", "\\n") + "\n"


def _time(ns: int) -> str:
    """Return a time of day, with its date unless that is the first of the run."""
    moment, ms = datetime.fromtimestamp(ns // NS_PER_S, UTC), ns % NS_PER_S / NS_PER_MS
    date = "" if 0 <= ns - START < 86_400 * NS_PER_S else f"{moment:%m-%d}T"
    return f"{date}{moment:%H:%M:%S}" + (f"+{ms:.9g}ms" if ms else "")


def _flat(settings: object, path: str = "") -> dict[str, object]:
    """Return settings by their dotted paths."""
    if not isinstance(settings, dict) or not settings:
        return {path: settings}
    parts = (_flat(value, f"{path}.{name}".lstrip(".")) for name, value in settings.items())
    return {name: value for part in parts for name, value in part.items()}
