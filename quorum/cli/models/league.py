"""Prints a league in the terminal."""

from __future__ import annotations

from textwrap import wrap

from quorum.cli.printing import emphasize, print_table, say
from quorum.reports.league.table import League
from quorum.reports.pages.league import league_cells, league_notes
from quorum.reports.pages.opinions import WIDTH


def print_league(league: League, place: str) -> None:
    """Print the table, the finding and the notes. `place` says whose league it is."""
    headings, *rows = league_cells(league)
    print_table(headings, rows, f"League of {place}, in {league.currency}")
    emphasize(*wrap(league.finding, WIDTH))
    say(*(line for note in league_notes(league) for line in wrap(note, WIDTH)), "")
