"""Reading a run never contacts an address that only the run names."""

import json
from pathlib import Path
from unittest.mock import patch

import pytest

from quorum.connectors.store import s3
from quorum.runs.rundir import RunDir
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.cli.commands import SESSION, CommandResult, quorum

BUCKET = "s3://somebody-elses/archive"


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a run whose files claim that its archive is in somebody else's bucket."""
    out = tmp_path_factory.mktemp("runs") / "run"
    assert quorum("replay", SESSION / "book.yaml", "--out", out, "--no-report").code == 0
    for name in ("summary.json", "replay.json", "book.json"):
        text = (out / name).read_text().replace(str(SESSION / "archive"), BUCKET)
        (out / name).write_text(text)
    return out


def without_a_bucket(*args: str | Path) -> CommandResult:
    """Run a command; fail if it creates an S3 client."""
    with patch.object(s3.S3Store, "__init__", side_effect=AssertionError("a bucket was opened")):
        return quorum(*args)


def test_no_command_opens_a_bucket_that_only_the_run_names(run: Path, tmp_path: Path) -> None:
    verdict = next(RunDir(run).events("journal", VerdictGiven))
    order = next(RunDir(run).events("orders", OrderRequested))
    assert without_a_bucket("why", verdict.id, "--run", run).code == 0
    assert without_a_bucket("why", order.id, "--run", run).code == 0
    assert without_a_bucket("data", "sql", "select count(*) from order_filled", "--run", run).code == 0
    assert without_a_bucket("models", "dataset", run, "--out", tmp_path / "data").code == 0
    refused = without_a_bucket("audit", run)
    assert refused.code == 2
    assert refused.err.endswith(f"which is read only if you name it; add --archive {BUCKET}\n")


def test_audit_trusts_verdicts_from_a_bucket_that_only_the_run_names(run: Path) -> None:
    path = run / "replay.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"verdicts": BUCKET}))
    audited = without_a_bucket("audit", run, "--archive", SESSION / "archive")
    assert audited.code == 0, audited.err
