"""Finds caveats by their codes in a run's `summary.json`, so that a test does not depend on their wording."""

from collections.abc import Mapping
from typing import Any


def caveat_codes(summary: Mapping[str, Any]) -> list[str]:
    """Return the code of each caveat that the summary shows."""
    return [record["code"] for record in _records(summary)]


def caveat_values(summary: Mapping[str, Any], code: str) -> dict[str, Any]:
    """Return the numbers and names of the one caveat with this code."""
    (record,) = [record for record in _records(summary) if record["code"] == code]
    return dict(record.get("values", {}))


def caveat_instruments(summary: Mapping[str, Any], code: str) -> dict[str, str]:
    """Return the instruments that the caveat with this code names, each with its detail; none without that caveat."""
    return caveat_values(summary, code)["instruments"] if code in caveat_codes(summary) else {}


def _records(summary: Mapping[str, Any]) -> list[dict[str, Any]]:
    records = summary.get("caveat_records", [])
    assert len(records) == len(summary["caveats"])
    return records
