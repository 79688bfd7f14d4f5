"""The tables equal the log, whatever happens to the projector or the server. The log is read with plain `json`."""

import json
import os
import re
import secrets
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from decimal import Decimal
from pathlib import Path
from statistics import mean
from typing import Any

import psycopg
import pytest
from confluent_kafka import Producer, TopicPartition
from msgspec.structs import replace
from typer.testing import CliRunner

from quorum.cli.main import app
from quorum.runs.rundir import RunDir
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.postgres.database import connect
from quorum.streams.workers.postgres.projector import Projector
from quorum.streams.workers.postgres.tables import Tables
from tests.support.architecture.tree import ROOT
from tests.support.integration.postgres import Postgres, running_postgres
from tests.support.patience import PATIENCE_S, wait_for

RUN = ROOT / "tests" / "golden" / "session"
LOG = {path.stem: path.read_bytes().splitlines() for path in sorted((RUN / "log").glob("*.jsonl"))}
TYPES = {
    "llm_predictions": "VerdictGiven",
    "prediction_outcomes": "OutcomeMeasured",
    "llm_decisions": "ConsensusReached ConsensusFailed TradeProposed",
    "risk_events": "TradeApproved TradeRejected BreakerTripped BreakerReset",
}
Start = Callable[..., subprocess.Popen[bytes]]


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with running_postgres() as started:
        yield started


@pytest.fixture
def dsn(server: Postgres) -> str:
    name = f"test_{secrets.token_hex(4)}"
    query(server.dsn(), f"CREATE DATABASE {name}")
    return server.dsn(name)


@pytest.fixture
def start(dsn: str, kafka: Kafka) -> Iterator[Start]:
    """Yield a function that starts a projector in its own process."""
    env = os.environ | {"QUORUM_KAFKA_BOOTSTRAP": kafka.bootstrap, "QUORUM_KAFKA_NAMESPACE": kafka.namespace}
    with ExitStack() as stack:

        def started(*options: str) -> subprocess.Popen[bytes]:
            command = [sys.executable, "-m", "quorum.cli", "ops", "lake", "postgres", dsn, *options]
            process = stack.enter_context(subprocess.Popen(command, env=env, stderr=subprocess.PIPE))
            stack.callback(process.kill)
            return process

        yield started


def query(dsn: str, statement: str, *values: object) -> list[Any]:
    with psycopg.connect(dsn, autocommit=True) as connection:
        cursor = connection.execute(statement, values or None)
        return cursor.fetchall() if cursor.description else []


def project(dsn: str, *runs: Path) -> str:
    return CliRunner().invoke(app, ["ops", "lake", "postgres", dsn, *map(str, runs)], catch_exceptions=False).output


def catch_up(dsn: str, kafka: Kafka, *, rebuild: bool = False, allow_gaps: bool = False) -> str:
    with connect(dsn) as connection:
        return Projector(connection, kafka, allow_gaps=allow_gaps).catch_up(rebuild=rebuild)


def logged(share: float = 1) -> dict[str, list[Any]]:
    """Return the events in the first part of each topic, by table."""
    events = [json.loads(line) for lines in LOG.values() for line in lines[: int(len(lines) * share)]]
    events.sort(key=lambda event: event["id"])
    return {table: [event for event in events if event["type"] in types.split()] for table, types in TYPES.items()}


def stored(dsn: str, source: str = "%") -> dict[str, list[Any]]:
    statement = "SELECT event FROM ml.{} WHERE source LIKE %s ORDER BY id"
    return {table: [event for (event,) in query(dsn, statement.format(table), source)] for table in TYPES}


def publish(kafka: Kafka, share: float = 1, *, log: dict[str, list[bytes]] = LOG, commit: bool = True) -> None:
    """Publish the first part of each topic. What an earlier call has published is then there twice."""
    producer = Producer(kafka.producer(transactional_id=kafka.name("test")))
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    for topic, whole in log.items():
        lines = whole[: int(len(whole) * share)]
        size = 7 if topic == "journal" else 1
        for at in range(0, len(lines), size):
            frame = lines[at : at + size]
            partition = 0
            headers = None
            if topic == "journal":
                last = json.loads(frame[-1])
                partition = partition_of(last["book"])
                headers = frame_headers(SequencerCheckpoint({last["book"]: last["seq"]}), len(frame))
            producer.produce(kafka.name(topic), pack(frame), partition=partition, headers=headers)
    producer.flush(PATIENCE_S)
    (producer.commit_transaction if commit else producer.abort_transaction)(PATIENCE_S)
    Producer(kafka.producer(transactional_id=kafka.name("test"))).init_transactions(PATIENCE_S)  # awaits the markers


@contextmanager
def locked(dsn: str, table: str) -> Iterator[Callable[[], bool]]:
    """Hold up writers of a table in the middle of their transaction. Yield a check for whether one waits."""
    with closing(psycopg.connect(dsn)) as connection:
        connection.execute(f"LOCK ml.{table} IN SHARE MODE")
        waiting = f"SELECT 1 FROM pg_locks WHERE NOT granted AND relation = 'ml.{table}'::regclass"
        yield lambda: bool(query(dsn, waiting))


@pytest.mark.nightly
def test_tables_equal_the_log_after_kills_in_the_middle_of_a_transaction(
    server: Postgres, dsn: str, kafka: Kafka, start: Start
) -> None:
    publish(kafka, commit=False)
    publish(kafka, 0.25)
    catch_up(dsn, kafka)
    assert stored(dsn) == logged(0.25)

    with locked(dsn, "risk_events") as is_waiting:
        publish(kafka, 0.5)
        first = start()
        wait_for(is_waiting)
        first.kill()
        first.wait()
    assert stored(dsn) != logged(0.5)
    pair = [start(), start()]
    wait_for(lambda: stored(dsn) == logged(0.5))
    for process in pair:
        assert any(b"projecting" in line for line in process.stderr or ())

    with locked(dsn, "risk_events") as is_waiting:
        publish(kafka, 0.75)
        wait_for(is_waiting)
        server.kill()
    server.start()
    wait_for(lambda: stored(dsn) == logged(0.75))

    query(dsn, "UPDATE ml.llm_predictions SET event = '{}'")
    damaged = stored(dsn)
    with locked(dsn, "gaps") as is_waiting:  # the last table that a rebuild empties
        rebuild = start("--rebuild")
        wait_for(is_waiting)
        assert stored(dsn) == damaged
    assert rebuild.wait(PATIENCE_S) == 0
    assert stored(dsn) == logged(0.75)

    publish(kafka)
    wait_for(lambda: stored(dsn) == logged())
    assert query(dsn, "SELECT * FROM ml.gaps") == []
    for process in pair:
        process.terminate()
        assert process.wait(PATIENCE_S) == 0


def test_nothing_is_missed_silently(dsn: str, kafka: Kafka) -> None:
    misplaced = next(line for line in LOG["journal"] if b"VerdictGiven" in line).replace(b'"id":"', b'"id":"x')
    publish(kafka, log={"signals": [b"\xff", misplaced]})
    publish(kafka)
    assert catch_up(dsn, kafka).endswith(" 1 gaps")
    cluster = Cluster(kafka)
    for answer in cluster.admin.delete_records([TopicPartition(kafka.name("risk-decisions"), 0, 3)]).values():
        answer.result()
    catch_up(dsn, kafka)  # the deleted records already have their rows

    with pytest.raises(QuorumError, match="Kafka has deleted the records risk-decisions/0/0-2"):
        catch_up(dsn, kafka, rebuild=True)
    assert stored(dsn) == logged()
    catch_up(dsn, kafka, rebuild=True, allow_gaps=True)
    assert len(stored(dsn)["risk_events"]) == len(logged()["risk_events"]) - 3
    assert query(dsn, "SELECT place FROM ml.gaps ORDER BY 1") == [("risk-decisions/0/0-2",), ("signals/0/0",)]
    assert query(dsn, "SELECT DISTINCT has_gaps FROM ml.calculate_prediction_accuracy()") == [(True,)]

    query(dsn, "UPDATE ml.offsets SET next_offset = next_offset + 5")
    with pytest.raises(QuorumError, match="Kafka has lost records"):
        catch_up(dsn, kafka)
    query(dsn, "UPDATE ml.sources SET origin = 'other topics'")
    with pytest.raises(QuorumError, match="come from another cluster"):
        catch_up(dsn, kafka)


def test_runs_with_the_same_ids_stay_apart_and_a_damaged_one_changes_nothing(dsn: str, tmp_path: Path) -> None:
    copy = shutil.copytree(RUN, tmp_path / RUN.name)
    assert project(dsn, RUN, copy, copy).count(f" {len(logged()['risk_events'])} risk_events, 0 gaps\n") == 3
    (copy / "log" / "signals.jsonl").write_bytes(b"")
    with pytest.raises(QuorumError, match="does not match"):
        project(dsn, copy)
    with pytest.raises(QuorumError, match="not the folder of a run"):
        project(dsn, tmp_path)
    assert stored(dsn, f"run:{RUN.resolve()}") == stored(dsn, f"run:{copy}") == logged()


def test_columns_accuracy_and_documented_queries_agree_with_the_log(dsn: str) -> None:
    project(dsn, RUN)
    for table in TYPES:
        for row, at_s in query(dsn, f"SELECT to_jsonb(t), extract(epoch FROM observed_at) FROM ml.{table} t"):
            event = row["event"]
            assert at_s * 1_000_000 == event.pop("observed_at") // 1_000
            assert row.get("limit_name") == event.get("rule", event.get("limit"))
            for name in row.keys() & event.keys():
                assert row[name] == event[name] or float(row[name]) == float(event[name])

    outcomes = logged()["prediction_outcomes"]
    symbol = outcomes[0]["instrument"].partition("@")[0]
    last = max(each["observed_at"] for each in outcomes)
    outcomes = [each for each in outcomes if each["instrument"].startswith(symbol) and each["observed_at"] < last]
    rows = query(
        dsn, "SELECT * FROM ml.calculate_prediction_accuracy(%s, until => to_timestamp(%s))", symbol, last / 1e9
    )
    assert sum(row[3] for row in rows) == len(outcomes) > 0
    for _, _, model, _, _, accuracy, _, return_pct, _ in rows:
        own = [each for each in outcomes if each["model"] == model]
        assert accuracy == pytest.approx(mean(each["correct"] for each in own))
        assert return_pct == pytest.approx(mean(o["return_pct"] * (1 if o["action"] == "BUY" else -1) for o in own))
    assert query(dsn, "SELECT * FROM ml.calculate_prediction_accuracy('NO/SUCH')") == []

    guide = (ROOT / "docs/audit.md").read_text().partition("## PostgreSQL")[2]
    examples = re.findall(r"```sql\n(.*?)```", guide, re.DOTALL)
    assert [bool(query(dsn, example)) for example in examples] == [True] * 3


def test_the_scorecard_groups_outcomes_by_regime(dsn: str) -> None:
    won = replace(next(RunDir(RUN).events("portfolio", OutcomeMeasured)), action="SELL", return_pct=-3.0, correct=True)
    won = replace(won, regime=None, best_pct=None)
    calm = replace(won, id="calm", regime="calm", best_pct=4.0)
    with connect(dsn) as connection, (tables := Tables(connection, "live", "")).transaction():
        tables.insert([won, calm, replace(calm, id="lost", return_pct=2.0, correct=False, best_pct=0.0)])
    rows = query(dsn, "SELECT regime, accuracy, profit_factor, mean_best_pct FROM ml.scorecard ORDER BY regime")
    assert rows == [("calm", 0.5, 1.5, 2.0), (None, 1.0, None, None)]


def test_a_prediction_keeps_only_its_newest_outcome(dsn: str) -> None:
    first, other, *_ = RunDir(RUN).events("portfolio", OutcomeMeasured)
    second = replace(first, id="second", revises=first.id, seq=first.seq + 1)
    third = replace(first, id="third", revises=second.id, seq=first.seq + 2)
    with connect(dsn) as connection, (tables := Tables(connection, "live", "")).transaction():
        for batch in [first, other], [second, third], [first]:  # the last as after a restart
            tables.insert(batch)
    assert {row[0] for row in query(dsn, "SELECT id FROM ml.prediction_outcomes")} == {other.id, "third"}


def test_hostile_events_do_not_hold_up_the_others(dsn: str) -> None:
    verdict = next(RunDir(RUN).events("journal", VerdictGiven))
    texts = ["a\0b", "\\u0000", "\\\0", "'); DROP SCHEMA ml CASCADE; --", "%s {0} $1", "\\.\n\U0001f680\u202e"]
    events = [replace(verdict, id=str(n), reasoning=text, key_factors=(text,)) for n, text in enumerate(texts)]
    too_large = [replace(verdict, cost_usd=Decimal("1e999999")), replace(verdict, id=secrets.token_urlsafe(4_000))]
    with connect(dsn) as connection, (tables := Tables(connection, "live", "")).transaction():
        tables.insert([*too_large, *events])
    rows = query(dsn, "SELECT reasoning, event->'key_factors'->>0 FROM ml.llm_predictions ORDER BY id")
    assert rows == [(text.replace("\0", "\ufffd"),) * 2 for text in texts]
    assert query(dsn, "SELECT count(*) FROM ml.gaps") == [(2,)]


def test_migrations_apply_once_and_need_only_the_schema(dsn: str) -> None:
    def migrate(_: object = None) -> None:
        with connect(f"{dsn} user=plain") as connection:
            connection.execute("SELECT ml.calculate_prediction_accuracy()")

    query(dsn, "CREATE USER plain")
    with pytest.raises(QuorumError, match="must own schema ml"):
        migrate()
    query(dsn, "CREATE SCHEMA ml AUTHORIZATION plain")
    with ThreadPoolExecutor() as pool:
        list(pool.map(migrate, range(4)))
    query(dsn, "DROP FUNCTION ml.calculate_prediction_accuracy; DELETE FROM ml.migrations WHERE name ^@ '0002'")
    migrate()
    query(dsn, "INSERT INTO ml.migrations VALUES ('9999_later.sql')")
    with pytest.raises(QuorumError, match="upgrade Quorum"):
        migrate()


@pytest.mark.parametrize(
    "given",
    [
        *(f"postgresql://u:{word}@127.0.0.1:1/db" for word in ("hunter2", "a@hunter2", "hunter2/a", "hunter2%zz")),
        "postgre://u:hunter2@127.0.0.1/db",
        "password=a hunter2",
    ],
)
def test_errors_do_not_show_the_password(given: str) -> None:
    with pytest.raises(QuorumError) as raised:
        project(given, RUN)
    assert "hunter2" not in str(raised.value)
