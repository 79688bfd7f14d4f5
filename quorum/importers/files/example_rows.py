"""Picks a few of an import's stored rows, so that the user sees how the file was read and when each row is known."""

from typing import Any

import pyarrow as pa

from quorum.archive.import_report import ExampleRow
from quorum.connectors.external_data import printable, utc

SHOWN_CHARS = 60
_SHOWN_FIELDS = {
    "bars": ("open", "high", "low", "close", "volume"),
    "trades": ("price", "size"),
    "quotes": ("bid", "ask"),
    "funding": ("rate",),
}


def example_rows(kind: str, rows: pa.Table) -> list[ExampleRow]:
    """Return the first, the middle and the last of a source's rows, which are in the archive's columns."""
    places = sorted({0, len(rows) // 2, len(rows) - 1}) if len(rows) else []
    return [
        ExampleRow(
            key=printable(row["key"]),
            time=utc(row["number" if kind == "bars" else "occurred_at"]),  # a bar's number is its opening time
            content=printable(_content(kind, row)),
            known_at=utc(row["observed_at"]),
        )
        for place in places
        for row in rows.slice(place, 1).to_pylist()
    ]


def _content(kind: str, row: dict[str, Any]) -> str:
    if kind in _SHOWN_FIELDS:
        return ", ".join(f"{field} {row[field]:.12g}" for field in _SHOWN_FIELDS[kind])
    if kind == "series":
        return f"{row['name']} {row['reading']:.15g}"
    if kind == "actions":
        return f"{row['action']} {row['symbol'] or format(row['per_share'], '.12g')}"
    text: str = row["title" if kind == "news" else "text"]
    return text if len(text) <= SHOWN_CHARS else text[: SHOWN_CHARS - 1] + "…"
