"""The view of each event type returns its events exactly as they were written to a lake or a run's log."""

import json
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.sql.database import Database, lake_database, run_database
from quorum.lake.sql.tables import TABLES, sql_name
from quorum.lake.sql.views import ENVELOPE, view_name
from quorum.runs.log import DERIVED_TOPICS
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BacklogFound, ClockTicked
from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF
from tests.support.lake.processed.lakes import write_lake
from tests.support.schemas.samples import full, sparse

OF_THE_JOURNAL: tuple[type[Event], ...] = (ClockTicked, BacklogFound)
"""Events that the sequencer itself writes to the journal."""


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> FolderStore:
    """A lake with two events of every type."""
    others = [kind for kind in EVENT_TYPES if kind not in OF_THE_JOURNAL]
    events = [make(kind) for kind in others for make in (full, sparse)]
    entries = [make(kind) for kind in OF_THE_JOURNAL for make in (full, sparse)]
    return write_lake(tmp_path_factory.mktemp("lake"), events, {"btc-demo": entries})


@pytest.fixture(scope="module")
def lake(store: FolderStore) -> Iterator[Database]:
    """The views of all events of that lake."""
    with lake_database(store, " ".join(map(view_name, EVENT_TYPES))) as database:
        yield database


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    """The views of a run whose log has two events of every type."""
    root = tmp_path_factory.mktemp("run")
    (root / "log").mkdir()
    lines: dict[str, list[bytes]] = {}
    for kind in EVENT_TYPES:
        topic = TOPIC_OF[kind] if TOPIC_OF[kind] in DERIVED_TOPICS else "journal"
        lines.setdefault(topic, []).extend(encode(make(kind)) for make in (full, sparse))
    for topic, found in lines.items():
        (root / "log" / f"{topic}.jsonl").write_bytes(b"\n".join([*found, b""]))
    with run_database(root) as database:
        yield database


def rows(database: Database, query: str) -> Iterator[dict[str, Any]]:
    answer = database.run(query)
    for row in answer.rows():
        yield dict(zip(answer.names, row, strict=True))


def normalized(value: object) -> object:
    """Normalize a value of an event or a view for comparison; drop empty fields."""
    if isinstance(value, dict):
        return {name: normalized(each) for name, each in value.items() if each not in (None, "")}
    if isinstance(value, (list, tuple)):
        return [normalized(each) for each in value]
    if isinstance(value, str) and value[:1] == "{":
        return normalized(json.loads(value))
    if isinstance(value, str):
        try:
            return Decimal(value)
        except ArithmeticError:
            return value
    return None if value == b"" else value


def fields(event: Event) -> dict[str, object]:
    values = {name: msgspec.to_builtins(getattr(event, name), builtin_types=(bytes,)) for name in columns(event)}
    for value in values.values():
        if isinstance(value, dict):
            value.pop("part", None)  # a column for one kind of a prompt's parts needs no tag
    return {name: normalized(value) for name, value in values.items()}


def columns(event: Event) -> list[str]:
    own = [name for name in event.__struct_fields__ if name not in Event.__struct_fields__]
    return [*ENVELOPE, *own]


def assert_same(found: list[dict[str, Any]], events: list[Event]) -> None:
    by_id = {row["id"]: row for row in found}
    assert len(found) == len(events)
    for event in events:
        row = by_id[event.id]
        assert {name: normalized(row[name]) for name in columns(event)} == fields(event)


@pytest.mark.slow
@pytest.mark.parametrize("kind", EVENT_TYPES, ids=lambda kind: kind.__name__)
def test_a_view_of_a_lake_returns_events_unchanged(lake: Database, kind: type[Event]) -> None:
    query = f"SELECT * FROM {view_name(kind)}"
    events: list[Event] = [full(kind), sparse(kind)]
    if kind in OF_THE_JOURNAL:
        events = [msgspec.structs.replace(event, book="btc-demo") for event in events]
    assert_same(list(rows(lake, query)), events)


@pytest.mark.slow
@pytest.mark.parametrize("kind", EVENT_TYPES, ids=lambda kind: kind.__name__)
def test_a_view_of_a_run_returns_events_unchanged(run: Database, kind: type[Event]) -> None:
    found = list(rows(run, f"SELECT * FROM {view_name(kind)}"))
    assert_same(found, [full(kind), sparse(kind)])
    (counted,) = rows(run, f"SELECT count(*) AS n FROM {sql_name(TOPIC_OF[kind])} WHERE id LIKE '%'")
    assert counted["n"] >= 2


@pytest.mark.slow
@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_every_table_of_a_lake_has_a_view_with_its_records(store: FolderStore, table: Any) -> None:
    name = "ticks" if table.kind in ("trades", "quotes") else sql_name(table.name)
    query = f"SELECT count(*) AS n FROM {name}"
    with lake_database(store, query) as database:
        (found,) = rows(database, query)
    if table.name.startswith("processed"):
        wanted = 0
    elif table.name in ("journal-records", "external-targets"):
        wanted = 1
    else:
        wanted = 2
    assert found["n"] >= wanted
    assert found["n"] > 0 or not wanted


def test_money_is_decimal_and_utc_returns_a_timestamp(run: Database) -> None:
    query = "SELECT typeof(fee) AS fee, typeof(utc(observed_at)) AS at, typeof(quantity) AS q FROM order_filled LIMIT 1"
    (found,) = rows(run, query)
    assert found == {"fee": "DECIMAL(38,18)", "at": "TIMESTAMP_NS", "q": "DECIMAL(38,18)"}
