"""`quorum arena FOLDER`: prints the league of a run, and lets new models catch up in a folder of `quorum ask`."""

from collections.abc import Sequence
from pathlib import Path

from quorum.cli.ask.newcomers import Newcomers
from quorum.cli.league_tables import print_league
from quorum.cli.printing import fail, print_json
from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.reports.league.stored import stored_league
from quorum.reports.league.table import league_of
from quorum.runs.rundir import REPLAYED, open_run
from quorum.schemas.errors import BookError


def show_folder(folder: Path, newcomers: Newcomers, *, as_json: bool) -> None:
    """Print a folder's league, after any newcomers have answered its stored questions. Raises QuorumError."""
    is_asking = bool(newcomers.models or newcomers.prompts)
    if newcomers.cutoffs and not is_asking:
        raise BookError("--cutoff belongs to a --model here; for the others, set models.NAME.cutoff in the book")

    missing: Sequence[str] = ()
    league = None if is_asking else stored_league(folder)
    if league is None and (folder / ".state").is_dir() and (folder / "book.yaml").is_file():
        from quorum.cli.ask.catching_up import catch_up_in

        league, missing = catch_up_in(folder, newcomers, as_json=as_json)
        if league is None:
            return
    elif is_asking:
        raise BookError(
            f"{folder}: only a folder of `quorum ask` has stored questions; to backtest, name the book's file"
        )
    elif league is None:
        run = open_run(folder)
        if not run.book().asked or run.log_mode() != "full":
            raise BookError(f"{folder}: has no league, because its book asks no model, or its log is not the full one")
        league = league_of(entrants_of(Calls.read(run)), run.book(), is_live=not (folder / REPLAYED).is_file())

    print_json(league) if as_json else print_league(league, str(folder))
    if missing:
        fail(*missing)
