"""Reads the league that a run's summary has stored."""

from pathlib import Path

import msgspec

from quorum.reports.league.table import League
from quorum.runs.rundir import SUMMARY


class _Facts(msgspec.Struct):
    journal_entries: int = 0


class _Summary(msgspec.Struct):
    run: _Facts
    league: League | None = None


def stored_league(folder: Path, journal_entries: int = 0) -> League | None:
    """Return a run's league; None if it has no readable one that covers so many records of its journal."""
    try:
        summary = msgspec.json.decode((folder / SUMMARY).read_bytes(), type=_Summary)
    except OSError, msgspec.DecodeError:
        return None
    return summary.league if summary.run.journal_entries >= journal_entries else None
