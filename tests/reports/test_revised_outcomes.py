"""Every reader of a log counts a call's newest outcome alone, and no answer that was given after its outcome."""

import shutil

import pytest
from msgspec.structs import replace

from quorum.api.predictions.questions import Questions
from quorum.api.predictions.scores import ScoreFilter, columns_of, score_models
from quorum.lake.sql.database import run_database
from quorum.lake.sql.named_queries import QUERIES
from quorum.reports.dataset import read_examples
from quorum.reports.explain.text import verdict_lines
from quorum.reports.explain.verdict import why_verdict
from quorum.reports.league.calls import Calls
from quorum.reports.league.entrants import entrants_of
from quorum.reports.measures.scorecard import calibrations
from quorum.reports.measures.tally import Tally
from quorum.runs.event_search import RunFinder
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.accounting import VOTE_NAME, OutcomeMeasured
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import ASKED_LATER, VerdictGiven
from tests.support.cli.commands import SESSION

BEFORE = RunDir(SESSION)
VERDICTS = list(BEFORE.events("journal", VerdictGiven))
OUTCOMES = list(BEFORE.events("portfolio", OutcomeMeasured))
WRONG = next(each for each in OUTCOMES if each.model != VOTE_NAME and not each.correct)
ONCE = replace(WRONG, id="once", revises=WRONG.id, seq=9_001, return_pct=2 * WRONG.return_pct)
MENDED = replace(
    ONCE,
    id="mended",
    revises=ONCE.id,
    seq=9_002,
    observed_at=WRONG.observed_at + 20 * NS_PER_DAY,
    return_pct=-WRONG.return_pct,
    correct=True,
)
LATER = [
    replace(each, id=f"later-{each.id}", cause="later", question=ASKED_LATER + each.question, action="BUY", seq=9_003)
    for each in VERDICTS[:6]
]


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Return the golden run, with one wrong call revised twice into a right one, and six answers asked later."""
    root = shutil.copytree(SESSION, tmp_path_factory.mktemp("revised") / "run")
    for topic, events in ("portfolio", [ONCE, MENDED]), ("journal", LATER):
        with (root / "log" / f"{topic}.jsonl").open("ab") as file:
            file.write(encode_lines(events))
    return RunDir(root)


def rows_of(run, name):
    with run_database(run.root) as database:
        return list(database.run(QUERIES[name].sql).rows())


def test_the_named_queries(run):
    own = [each for each in OUTCOMES if each.model == WRONG.model]
    [(_, predictions, _, right_pct, *_)] = [row for row in rows_of(run, "accuracy") if row[0] == WRONG.model]
    assert predictions == len(own)
    assert right_pct == round(100 * (sum(each.correct for each in own) + 1) / len(own), 1)
    assert rows_of(run, "agreement") == rows_of(BEFORE, "agreement")


def test_the_summary(run):
    tallies = Tally.read(BEFORE), Tally.read(run)
    measured = [calibrations(entrants_of(each.calls)) for each in tallies]
    before, after = (each[WRONG.model] for each in measured)
    assert (after.predictions, after.hits) == (before.predictions, before.hits + 1)
    before, after = (tally.decisions.complete({}).models for tally in tallies)
    assert after == before


def test_the_accuracy_of_the_api():
    logs = [*VERDICTS, *OUTCOMES], [*VERDICTS, *OUTCOMES, ONCE, MENDED, *LATER]
    tables = [columns_of(events, entrants_of(Calls(events))) for events in logs]
    scores = [score_models("run:a", "run", columns, ScoreFilter()).models for columns in tables]
    before, after = (next(each for each in models if each.model == WRONG.model) for models in scores)
    assert (after.answers, after.accuracy.predictions) == (before.answers, before.accuracy.predictions)
    assert after.accuracy.hits == before.accuracy.hits + 1


def test_the_history_of_the_api_shows_the_outcome_that_was_known():
    [end] = [x for x in BEFORE.events("signals", ConsensusReached, ConsensusFailed) if x.question == WRONG.question]
    questions = Questions([*VERDICTS, end, WRONG, ONCE, MENDED])
    for known in WRONG, ONCE, MENDED:
        [answer] = [each for each in questions.vote(end, known.seq).answers if each.event == WRONG.prediction]
        assert answer.outcome.return_pct == known.return_pct


def test_why(run):
    *_, revised = verdict_lines(why_verdict(RunFinder(run.root), WRONG.prediction, ()))
    assert " was right " in revised
    assert revised.endswith("as revised by late data")
    *_, later = verdict_lines(why_verdict(RunFinder(run.root), LATER[0].id, ()))
    assert "given after the outcome" in later


def test_the_dataset(run):
    examples = {each.verdict.id: each for each in read_examples([run.root], WRONG.model)}
    assert examples[WRONG.prediction].outcome == MENDED
    assert len(examples) == len(read_examples([SESSION], WRONG.model))
