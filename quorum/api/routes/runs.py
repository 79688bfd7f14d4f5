"""Many results at once: runs side by side, and the rows of a sweep, an experiment or an arena. No log is read."""

from functools import lru_cache
from itertools import pairwise
from pathlib import Path
from typing import Annotated, NamedTuple

import msgspec
import numpy as np
from fastapi import APIRouter, Query

from quorum.agents.policy.setting_changes import differences
from quorum.api.differing_settings import DifferingSettings, differing_settings
from quorum.api.route_helpers import Json, OrderedJson, Served, returns
from quorum.api.routes.whatif import run_folder
from quorum.market.frame import Floats, Ints
from quorum.projection.wording.values import shown
from quorum.replay.difference.changes import PARAMETER
from quorum.reports.measures.metrics import SHOWN_METRICS
from quorum.reports.pages.compare import Finished, read_other_data, setting_pairs, unanswered
from quorum.reports.pages.league_sheet import ArenaLeague
from quorum.runs.rundir import RunDir
from quorum.runs.study import Study
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError, NotFoundError

MAX_RUNS = 100
MAX_POINTS = 1_000
router = APIRouter(prefix="/api/v1", tags=["what if"])


class MetricRow(msgspec.Struct, frozen=True):
    """One performance metric, with its value in each of the compared runs."""

    metric: str
    label: str
    unit: str
    values: list[float | None]


class Overlay(msgspec.Struct, frozen=True):
    """Runs side by side. Each list of values has one for each run, in the order of the request."""

    times: list[int]
    """Seconds since 1970. They are samples, so a curve may miss the deepest point of a drawdown."""
    returns_pct: list[list[float | None]]
    """Each run's return at these times; null outside its period."""
    settings: dict[str, list[str]]
    """Those that differ."""
    metrics: list[MetricRow]
    caveats: list[str]
    """What makes the comparison unfair."""
    warnings: list[list[str]]
    """What to know about each run."""


class _Curve(NamedTuple):
    run: Finished
    seconds: Ints
    returns_pct: Floats


@router.get("/overlay", **returns(Overlay))
def overlay(sources: Served, run: Annotated[list[str], Query(min_length=1, max_length=MAX_RUNS)]) -> Json:
    """Return the equity curves, the metrics and the differing settings of up to 100 runs, given by id."""
    curves = [_curve(run_folder(sources, id), sources.find(id).written_at) for id in run]
    runs = [each.run for each in curves]
    times = np.unique(np.concatenate([each.seconds for each in curves]))
    times = np.union1d(times[:: len(times) // MAX_POINTS + 1], [each.seconds[[0, -1]] for each in curves])
    settings = _settings(runs)
    traded = [{each.id for each in one.book.instruments} for one in runs]
    if not_shared := traded[0].union(*traded) - traded[0].intersection(*traded):
        settings["instruments"] = [f"{len(each):,}: {', '.join(sorted(each))}" for each in traded]
    for path in ("name", *(f"instruments.{id}" for id in not_shared)):
        settings.pop(path, None)
    for path in (path for path in settings if path.startswith(PARAMETER)):
        settings[path] = ["default" if value == shown(None) else value for value in settings[path]]
    values = [each.summary.shown_metrics for each in runs]
    metrics = [MetricRow(x.name, x.label, x.unit, [y.get(x.name) for y in values]) for x in SHOWN_METRICS.values()]
    pairs = pairwise(each.summary for each in runs)
    differ = any((a.start, a.end) != (b.start, b.end) or read_other_data(a, b) for a, b in pairs)
    caveats = ["The runs differ in their periods or data, which may explain a difference."] * differ
    sampled = [_sampled(each, times) for each in curves]
    warnings = [[*unanswered(x), *x.caveats] for x in runs]
    return Json(Overlay(times.tolist(), sampled, settings, metrics, caveats, warnings))


def _settings(runs: list[Finished]) -> dict[str, list[str]]:
    """Return each run's value of the settings that the user has changed in any of them."""
    first, *others = runs
    settings = {pair.setting: [pair.a] * len(runs) for other in others for pair in setting_pairs(first, other)}
    for n, other in enumerate(others, 1):
        for path, _, value in differences(first.as_replayed(), other.as_replayed()):
            if path in settings:
                settings[path][n] = shown(value)
    return settings


@lru_cache(maxsize=MAX_RUNS)
def _curve(folder: Path, _written_at: int) -> _Curve:
    run = Finished.read(folder)
    times, equity = RunDir(folder).curve("equity")
    if run.summary.start_equity <= 0:
        raise ArchiveError(f"{folder}: its summary states no starting equity, so it has no returns; replay its book")
    kept = [*range(0, len(times), len(times) // (10 * MAX_POINTS) + 1), -1]
    growth = equity[kept] * (100 / run.summary.start_equity) - 100
    return _Curve(run, times[kept] // NS_PER_S, growth.round(4))


def _sampled(curve: _Curve, times: Ints) -> list[float | None]:
    """Return the last value by each time. NaN is encoded as null."""
    values = curve.returns_pct[curve.seconds.searchsorted(times, "right") - 1]
    return list(np.where((curve.seconds[0] <= times) & (times <= curve.seconds[-1]), values, np.nan).tolist())


@router.get("/settings", **returns(DifferingSettings))
def list_differing_settings(sources: Served) -> Json:
    """Return the settings that are not the same in all runs, with each run's value."""
    return OrderedJson(differing_settings([each for each in sources.all() if each.folder]))


@router.get("/studies/{study}", **returns(Study))
def get_study(sources: Served, study: str) -> Json:
    """Return a sweep, an experiment or an arena: its candidates, the best first, and its significance test."""
    return OrderedJson(Study.read(_study_folder(sources, study)))


@router.get("/studies/{study}/league", **returns(ArenaLeague))
def get_arena_league(sources: Served, study: str) -> Json:
    """Return an arena's league, with the latest, the best and the worst calls of each row."""
    return Json(ArenaLeague.read(_study_folder(sources, study)))


def _study_folder(sources: Served, study: str) -> Path:
    source = sources.runs.get(study)
    if source and source.study and source.folder:
        return source.folder
    raise NotFoundError("no study has this id; /api/v1/books lists them")
