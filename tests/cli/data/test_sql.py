"""`quorum data sql`, `quorum ops lake build`, Athena's tables, and the options of the bars and sentiment workers."""

import csv
import json
import os
import signal
from io import StringIO
from pathlib import Path
from threading import Timer
from typing import Any

import pyarrow.parquet as pq
import pytest

from quorum.connectors.store.opening import open_store
from quorum.lake.processed.build import build
from quorum.lake.sql import database
from quorum.lake.sql.named_queries import QUERIES
from tests.support.cli.commands import SESSION, quorum, refusal
from tests.support.lake.processed.lakes import write_lake
from tests.support.lake.processed.tables import EVENTS, contents
from tests.support.s3 import on_servers
from tests.support.tiers import sized

ORDERS = 'SELECT id, quantity, reduce_only, observed_at FROM order_requested ORDER BY seq, "id"'
SLOW = "SELECT count(*) FROM range(1000000000) a, range(1000000000) b WHERE a.range % 7 = b.range % 3"


def test_sql_prints_a_table_and_cuts_it_at_the_limit() -> None:
    result = quorum("data", "sql", ORDERS, "--run", SESSION, "--limit", "2")
    assert result.code == 0
    assert "quantity" in result.out
    assert result.out.splitlines()[-1] == "2 rows; there are more: use --limit N, or --format csv for all"
    assert result.err == ""


def test_csv_json_and_parquet_contain_the_same_rows(tmp_path: Path) -> None:
    result = quorum("data", "sql", ORDERS, "--run", SESSION, "--format", "csv")
    rows = list(csv.DictReader(StringIO(result.out)))
    lines = [
        json.loads(line)
        for line in quorum("data", "sql", ORDERS, "--run", SESSION, "--format", "json").out.splitlines()
    ]
    out = tmp_path / "orders.parquet"
    assert quorum("data", "sql", ORDERS, "--run", SESSION, "--format", "parquet", "--out", out).code == 0
    table = pq.ParquetFile(out).read().to_pylist()
    assert len(rows) == len(lines) == len(table) > 1
    for row, line, stored in zip(rows, lines, table, strict=True):
        assert row["id"] == line["id"] == stored["id"]
        assert row["quantity"] == line["quantity"] == f"{stored['quantity'].normalize():f}"
        assert int(row["observed_at"]) == line["observed_at"] == stored["observed_at"]


def test_a_dash_reads_the_statement_from_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", StringIO("SELECT 40 + 2 AS n"))
    assert quorum("data", "sql", "-", "--run", SESSION, "--format", "csv").out == "n\n42\n"


def test_query_results_are_printed_with_control_characters_escaped() -> None:
    result = quorum("data", "sql", "SELECT chr(27) || '[2J[bold]x[/bold]' AS t", "--run", SESSION)
    assert "\x1b" not in result.out
    assert "[bold]x[/bold]" in result.out


def test_built_in_queries_are_listed_and_run_by_name() -> None:
    listed = quorum("data", "sql", "--query", "list").out
    assert [line.split()[0] for line in listed.splitlines()] == list(QUERIES)
    result = quorum("data", "sql", "--query", "accuracy", "--run", SESSION, "--format", "csv")
    assert result.out.startswith("model,predictions,")
    assert "vader," in result.out


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (("SELECT 1",), "choose what to query: set either --lake or --run"),
        (("SELECT 1", "--lake", "x", "--run", "y"), "choose what to query: set either --lake or --run"),
        (("--run", "y"), "enter either a statement or --query NAME"),
        (("SELECT 1", "--query", "cost", "--run", "y"), "enter either a statement or --query NAME"),
        (("--query", "costs", "--run", "y"), "there is no built-in query 'costs'; did you mean cost?"),
        (("SELECT 1", "--run", str(SESSION), "--format", "parquet"), "Parquet needs an output file"),
        (("SELECT 1", "--run", str(SESSION), "--format", "csv", "--out", "/no/folder/x"), "cannot be written"),
        (("SELECT 1", "--run", "no-such-run"), "no-such-run: contains no run log"),
        (("SELECT nope", "--run", str(SESSION)), "Binder Error"),
        (("DROP VIEW ticks", "--run", str(SESSION)), "DROP is not allowed"),
    ],
)
def test_rejects_a_bad_query_or_option_in_one_sentence(args: tuple[str, ...], reason: str) -> None:
    assert reason in refusal("data", "sql", *args)


def test_ctrl_c_interrupts_a_running_query(monkeypatch: pytest.MonkeyPatch) -> None:
    """The query would never finish by itself; SIGINT arrives 0.1 s after it starts."""
    wait = database._run_interruptible

    def interrupted(connection: Any, call: Any, *args: object) -> Any:
        if call.__name__ == "execute":
            Timer(0.1, os.kill, (os.getpid(), signal.SIGINT)).start()
        return wait(connection, call, *args)

    monkeypatch.setattr(database, "_run_interruptible", interrupted)
    result = quorum("data", "sql", SLOW, "--run", SESSION)
    assert (result.code, result.out, result.err) == (130, "", "quorum: interrupted\n")


@pytest.mark.slow
def test_lake_build_makes_processed_bars_that_sql_can_read(tmp_path: Path) -> None:
    write_lake(tmp_path, EVENTS)
    result = quorum("ops", "lake", "build", tmp_path, "--from", "2024-01-03", "--to", "2024-01-04")
    assert result.code == 0, result.err
    assert "bars of 1m" in result.out
    assert "too late for their bar" in result.out
    for view in ("processed_bars", "processed_indicators"):
        asked = quorum("data", "sql", f"SELECT DISTINCT day FROM {view}", "--lake", tmp_path, "--format", "csv")
        assert asked.out == "day\n3\n"
    assert "is not a date" in refusal("ops", "lake", "build", tmp_path, "--from", "yesterday")
    assert "contains no ticks" in refusal("ops", "lake", "build", tmp_path / "none")


@on_servers(*sized(["moto"], nightly=["moto", "seaweedfs"]))
@pytest.mark.nightly
def test_a_lake_in_s3_gives_the_same_results_as_a_folder(s3_lake: str, tmp_path: Path) -> None:
    folder = write_lake(tmp_path / "lake", EVENTS)
    bucket = open_store(s3_lake)
    for listed in folder.list("raw/"):
        bucket.put(listed.key, folder.get(listed.key) or b"")
    build(folder)
    build(bucket)
    assert {key: bucket.get(f"processed/{key}") for key in contents(tmp_path / "lake/processed")} == contents(
        tmp_path / "lake/processed"
    )
    for query in ("SELECT key, count(*) AS n FROM trade_ticked WHERE day = 3 GROUP BY ALL ORDER BY ALL", "SHOW TABLES"):
        there, here = (
            quorum("data", "sql", query, "--lake", where, "--format", "csv") for where in (s3_lake, tmp_path / "lake")
        )
        assert there == here
        assert there.code == 0


def test_lake_ddl_uses_the_location_of_the_lake() -> None:
    result = quorum("ops", "lake", "setup", "s3://bucket/lake", "--athena", "desk")
    assert result.out.startswith("CREATE DATABASE IF NOT EXISTS `desk`;")
    assert "LOCATION 's3://bucket/lake/raw/ticks/'" in result.out
    assert "Athena reads from a bucket" in refusal("ops", "lake", "setup", "somewhere", "--athena", "desk")


@pytest.mark.parametrize(
    ("extra", "reason"),
    [
        (("book.yaml",), "unexpected argument book.yaml"),
        (("--lake", "somewhere"), "--lake does not apply"),
        (("--topics", "ticks"), "--topic does not apply"),
    ],
)
@pytest.mark.parametrize("role", ["bars", "sentiment"])
def test_bars_and_sentiment_workers_reject_books_and_lake_options(
    role: str, extra: tuple[str, ...], reason: str
) -> None:
    assert reason in refusal("ops", "worker", role, *extra)


def test_a_worker_refuses_work_that_its_role_would_not_do() -> None:
    assert "--from" in refusal("ops", "worker", "desk", "--from", "earliest")


@pytest.mark.parametrize(("option", "value"), [("--from", "latest"), ("--every", "30")])
def test_a_worker_names_a_default_or_a_tuning_of_another_role_as_unused(option: str, value: str) -> None:
    # Without its file of routes, this role ends before it looks for Kafka.
    assert f"{option} is unused" in quorum("ops", "worker", "alerts", option, value).err


@pytest.mark.parametrize(
    "options",
    [
        ("sentiment", "--comprehend"),
        ("sentiment", "--per-day-usd", "1"),
        ("bars", "--comprehend", "--per-day-usd", "1"),
        ("desk", "--comprehend", "--per-day-usd", "1"),
    ],
)
def test_comprehend_requires_the_sentiment_role_and_a_daily_cap(options: tuple[str, ...]) -> None:
    assert "--comprehend" in refusal("ops", "worker", *options)


@pytest.mark.parametrize("usd", ["0", "-1", "nan", "inf", "much"])
def test_rejects_a_daily_cap_that_is_not_above_zero(usd: str) -> None:
    assert "must be a number above zero" in refusal("ops", "worker", "sentiment", "--comprehend", "--per-day-usd", usd)
