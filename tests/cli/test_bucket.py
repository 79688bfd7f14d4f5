"""Archives in S3: replays, audits and sweeps give the same results as from a local folder."""

import csv
import json
from pathlib import Path

import pytest

from quorum.connectors.store.policy import Policy
from quorum.connectors.store.s3 import S3Store
from tests.support.cli.commands import EXAMPLES, quorum, refusal
from tests.support.s3 import on_servers
from tests.support.tiers import sized

pytestmark = pytest.mark.slow
DAY = ("--to", "2024-01-02")


@pytest.fixture
def archive(s3_lake: str) -> str:
    """Upload the example archive to a bucket and return its URL."""
    store = S3Store(s3_lake, Policy())
    folder = EXAMPLES / "archive"
    for path in folder.rglob("*.parquet"):
        store.put(path.relative_to(folder).as_posix(), path.read_bytes())
    return s3_lake


def sha256_of(run: Path) -> str:
    return str(json.loads((run / "summary.json").read_bytes())["log_sha256"])


@on_servers(*sized(["moto"], nightly=["moto", "seaweedfs"]))
def test_replay_and_audit_from_a_bucket_match_those_from_a_folder(archive: str, tmp_path: Path) -> None:
    book = tmp_path / "bucket.yaml"
    text = (EXAMPLES / "btc.yaml").read_text(encoding="utf-8").replace("archive: archive", f"archive: {archive}")
    assert archive in text
    book.write_text(text, encoding="utf-8")
    for run, options in (
        ("folder", (EXAMPLES / "btc.yaml",)),
        ("given", (EXAMPLES / "btc.yaml", "--archive", archive)),
        ("named", (book,)),
    ):
        result = quorum("replay", *options, *DAY, "--out", tmp_path / run, "--no-report")
        assert result.code == 0, result.err
    assert sha256_of(tmp_path / "folder") == sha256_of(tmp_path / "given") == sha256_of(tmp_path / "named")
    result = quorum("audit", tmp_path / "given", "--archive", archive)
    assert result.code == 0, result.err
    assert "every byte equal" in result.out


@pytest.mark.nightly
def test_a_sweep_from_a_bucket_matches_one_from_a_folder(archive: str, tmp_path: Path) -> None:
    found = []
    for name, options in (("folder", ("--workers", "1")), ("bucket", ("--workers", "2", "--archive", archive))):
        varied = ("--vary", "risk.order_pct=5:10:5", *DAY, "--out", tmp_path / name)
        result = quorum("sweep", EXAMPLES / "btc.yaml", *varied, *options)
        assert result.code == 0, result.err
        with (tmp_path / name / "sweep.csv").open(encoding="utf-8") as file:
            found.append(list(csv.DictReader(file)))
    assert found[0] == found[1]
    assert len(found[0]) == 2


def test_rejects_a_missing_or_empty_bucket_in_one_sentence(s3_lake: str, tmp_path: Path) -> None:
    book = EXAMPLES / "btc.yaml"
    out = tmp_path / "out"
    error = refusal("replay", book, "--archive", "s3://there-is-none/x", "--out", out)
    assert "s3://there-is-none/x: no such bucket; create it, or name another" in error
    assert "has none of the folders" in refusal("replay", book, "--archive", s3_lake, "--out", out)
    assert not out.exists()
