"""The rates, outcomes and equity curves that an earlier release stored are read in today's form."""

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.migrations.books import as_its_file_reads
from quorum.schemas.migrations.scores import lifted_outcome


def test_only_the_rates_that_a_file_of_0_4_named_are_kept():
    stored = {"borrow_pct": 0.0, "fees": {"x": {"borrow_pct": 0.0}, "y": {"borrow_pct": 2.0}}}
    stored["interest"] = {"USD": {"credit_pct": 0.0, "debit_pct": 0.0}, "EUR": {"debit_pct": 6.0}}
    venue = msgspec.json.decode(as_its_file_reads(msgspec.json.encode({"venue": stored})))["venue"]
    assert venue == {
        "fees": {"x": {}, "y": {"borrow_pct": 2.0}},
        "interest": {"USD": {"credit_pct": 0.0}, "EUR": {"debit_pct": 6.0}},
    }


def test_an_outcome_of_0_4_gets_a_question_and_its_times():
    head = {"id": "o", "key": "A@x", "book": "book", "occurred_at": 9 * NS_PER_MS, "observed_at": 9 * NS_PER_MS}
    call = {"instrument": "A@x", "prediction": "answer", "model": "trend", "action": "BUY", "confidence": 0.6}
    stored = OutcomeMeasured(**head, **call, horizon_ms=5, return_pct=1.0, correct=True)
    lifted = lifted_outcome(stored)
    assert lifted == replace(stored, question="answer", started_at=4 * NS_PER_MS, ended_at=9 * NS_PER_MS)
    assert lifted_outcome(lifted) is lifted


def test_a_run_of_0_5_has_its_deepest_drawdowns_at_its_points(tmp_path):
    pq.write_table(pa.table({"drawdown_pct": [0.0, 2.0]}), tmp_path / "equity.parquet")
    assert [each.tolist() for each in RunDir(tmp_path).drawdowns()] == [[0.0, 2.0], [0.0, 2.0]]

    pq.write_table(pa.table({"drawdown_pct": [0.0, 2.0], "deepest_pct": [0.0, 3.0]}), tmp_path / "equity.parquet")
    assert [each.tolist() for each in RunDir(tmp_path).drawdowns()] == [[0.0, 2.0], [0.0, 3.0]]
