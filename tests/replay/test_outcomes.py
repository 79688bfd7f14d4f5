"""Excursions and scorecards of whole replays: against plain recomputation, and in bulk against one by one."""

from pathlib import Path

import pytest

from quorum.lake.sql.database import run_database
from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.reports.measures.scorecard import scorecard
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.events.accounting import OutcomeMeasured, PredictionsScored
from tests.support.replay.excursions import naive_excursion
from tests.support.replay.market import IDS, START, engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.questions import asking, quiet
from tests.support.replay.recording import record, replayed

BOOK = asking(instruments=2, features=FeatureSettings(ema_fast=5, ema_slow=12))
MARKET = quiet(1, 600, 2)
MARKET.number += 7 * NS_PER_DAY - 450 * NS_PER_MIN


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return record(tmp_path_factory.mktemp("run"), BOOK, MARKET)


def test_excursions_equal_a_naive_recomputation(run: Path) -> None:
    outcomes = list(RunDir(run).events("portfolio", OutcomeMeasured))
    assert {outcome.regime for outcome in outcomes} == {"calm", "trending", "turbulent"}
    for outcome in outcomes:
        own = MARKET.instrument == IDS.index(outcome.instrument)
        expected = naive_excursion(outcome, MARKET.number[own] + NS_PER_MIN, MARKET.values[own, :4])
        assert (outcome.best_pct, outcome.worst_pct) == expected


@pytest.mark.slow
def test_the_published_scorecards_equal_the_table_and_sql(run: Path) -> None:
    midnight = START + 7 * NS_PER_DAY
    by = ("instrument", "timeframe", "regime")
    outcomes = [each for each in RunDir(run).events("portfolio", OutcomeMeasured) if each.observed_at <= midnight]
    rows = {(row.model, *row.group.values()): row for row in scorecard(entrants_of(Calls(outcomes)), by)}
    cards = list(RunDir(run).events("portfolio", PredictionsScored))
    assert len(cards) == len(rows) > 8
    for card in cards:
        row = rows[card.model, card.instrument, card.timeframe, card.regime]
        hit = row.accuracy
        stated = row.calibration
        assert (card.until, card.predictions) == (midnight, hit.predictions)
        expected = hit.rate, hit.profit_factor, stated.mean_confidence, stated.brier
        assert (card.accuracy, card.profit_factor, card.mean_confidence, card.brier) == pytest.approx(
            expected, abs=1e-6
        )
    with run_database(run) as database:
        [(counted,)] = database.run("select sum(predictions) from predictions_scored").rows()
    assert counted == len(outcomes)


@pytest.mark.slow
def test_frames_of_one_row_give_the_same_outcomes(run: Path) -> None:
    log = MemoryLog()
    list(engine_of(BOOK, log).run(MARKET.frames(1)))
    assert [line.strip() for line in log.lines["portfolio"]] == (run / "log/portfolio.jsonl").read_bytes().splitlines()


@pytest.mark.slow
def test_recorded_answers_lead_to_the_same_outcomes_across_a_checkpoint(run: Path) -> None:
    lines = replayed(BOOK, run, MARKET, rows=97, resume=4).lines["portfolio"]
    assert lines == (run / "log/portfolio.jsonl").read_bytes().splitlines()
