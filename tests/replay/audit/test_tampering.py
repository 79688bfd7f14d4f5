"""The audit detects any change to a run, even if all checksums are recomputed; `TRUSTED` lists the exceptions.

The forger is careful: each change is plausible, and `SHA256SUMS` and the digest in `summary.json` are recomputed.
"""

import csv
import io
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.replay.run import RunningReplay, run_facts
from quorum.replay.settings import BacktestOptions
from quorum.runs.log import JOURNAL, SUMS
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.schemas.events.control import BookPaused, BookResumed
from tests.support.replay.archives import archive
from tests.support.replay.forging import seal
from tests.support.schemas.samples import full, sparse
from tests.support.tiers import sized

pytestmark = pytest.mark.slow

SESSION = Path(__file__).parents[2] / "golden" / "session"
FIRST = 1_704_067_200_000_000_000
"""Opening time of the session's first bar."""
END = FIRST + 145 * NS_PER_MIN
"""Time by which every agent has emitted an event."""
TRUSTED = {
    "timing": "how fast a machine was cannot be known afterwards",
}
"""Parts of `summary.json` that may change unnoticed, and why. docs/audit.md says the same."""


class Forgery(NamedTuple):
    """A changed file of a run."""

    name: str
    path: Path
    data: bytes


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Replay the golden session with operator commands."""
    root = tmp_path_factory.mktemp("tampering")
    for file in (SESSION / "archive").rglob("*.jsonl"):
        copy = root / "archive" / file.relative_to(SESSION / "archive")
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(file.read_bytes())
    archive(root / "archive", control=[_command(BookPaused, 100), _command(BookResumed, 110)])
    settings = BacktestOptions(archive=root / "archive", out=root / "run", end_ns=END, report=False)
    RunningReplay(load_book(SESSION / "book.yaml"), settings).run(lambda _: None)
    return root / "run"


def _command(kind: type[BookPaused | BookResumed], minute: int) -> tuple[object, ...]:
    at = FIRST + minute * NS_PER_MIN
    event = kind(id=f"command-{minute}", key="golden", occurred_at=at, observed_at=at, operator="ann")
    return event.id, event.key, at, at, encode(event)


def passed(run: Path, forgeries: Iterable[Forgery]) -> list[str]:
    """Apply each forgery on its own, and return the names of those that pass the audit."""
    missed = []
    for forgery in forgeries:
        before = {path: path.read_bytes() for path in (forgery.path, run / "log" / SUMS, run / "summary.json")}
        assert forgery.data != before[forgery.path], forgery.name
        forgery.path.write_bytes(forgery.data)
        if forgery.path.suffix == ".jsonl":
            seal(run)
        try:
            audit(run)
            missed.append(forgery.name)
        except ArchiveError, DivergedError:
            pass
        for path, data in before.items():
            path.write_bytes(data)
    return missed


def test_the_unchanged_run_passes_its_audit(run: Path) -> None:
    assert audit(run).derived_events > 100


# The log


def test_audit_detects_a_change_to_any_field_of_the_log(run: Path) -> None:
    forgeries = list(changed_fields(run))
    assert len(forgeries) > 150
    inputs = [each for each in forgeries if each.path.stem == JOURNAL]
    derived = [each for each in forgeries if each.path.stem != JOURNAL]  # compared byte by byte, whatever the field
    assert passed(run, inputs + derived[:: sized(5, nightly=1)]) == []


def changed_fields(run: Path) -> Iterator[Forgery]:
    """Change each field in one line of each event type to its value in the type's sample event.

    Fields that every type has are changed once per file.
    """
    for path in sorted((run / "log").glob("*.jsonl")):
        lines = path.read_bytes().splitlines(keepends=True)
        events = [decode(line.rstrip()) for line in lines]
        seen: set[str] = set()
        for kind, place in {type(event): place for place, event in enumerate(events)}.items():
            for field in kind.__struct_fields__:
                forged = None if field in seen else _with_another(events[place], field)
                if forged is not None:
                    data = b"".join([*lines[:place], encode(forged) + b"\n", *lines[place + 1 :]])
                    yield Forgery(f"{path.stem}: {kind.__name__}.{field}", path, data)
            seen.update(Event.__struct_fields__)


def _with_another(event: Event, field: str) -> Event | None:
    """Return the event with another valid value of a field, or None if there is no other."""
    for sample in (full(type(event)), sparse(type(event))):
        forged = replace(event, **{field: getattr(sample, field)})
        if encode(forged) != encode(event):
            return forged
    return None


def test_audit_detects_dropped_duplicated_and_swapped_lines(run: Path) -> None:
    assert passed(run, moved_lines(run)) == []


def moved_lines(run: Path) -> Iterator[Forgery]:
    for path in sorted((run / "log").glob("*.jsonl")):
        lines = path.read_bytes().splitlines(keepends=True)
        for name, at in {"first": 0, "middle": len(lines) // 2, "last": len(lines) - 1}.items():
            if not lines:
                continue
            yield Forgery(f"{path.stem}: {name} dropped", path, b"".join(lines[:at] + lines[at + 1 :]))
            yield Forgery(f"{path.stem}: {name} doubled", path, b"".join(lines[: at + 1] + lines[at:]))
        if len(lines) > 1:
            yield Forgery(f"{path.stem}: two swapped", path, b"".join([lines[1], lines[0], *lines[2:]]))


# Figures and tables


def test_audit_detects_a_change_to_any_figure_that_is_not_trusted(run: Path) -> None:
    forgeries = list(changed_figures(run / "summary.json"))
    trusted = [one.name for one in forgeries if one.name.startswith(tuple(TRUSTED))]
    assert len(forgeries) > len(trusted) + 20
    assert passed(run, forgeries) == trusted


@pytest.mark.unaudited
@pytest.mark.parametrize("fact", [{"duplicates_dropped": 1}, {"refused": {"duplicate": 1}}, {"has_session": True}])
def test_audit_detects_a_false_fact_about_the_archive_with_its_caveat(
    run: Path, tmp_path: Path, fact: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.replay.run.run_facts", lambda *parts: run_facts(*parts) | fact)
    settings = BacktestOptions(archive=run.parent / "archive", out=tmp_path / "forged", end_ns=END, report=False)
    RunningReplay(load_book(SESSION / "book.yaml"), settings).run(lambda _: None)
    with pytest.raises(DivergedError, match=r"summary\.json"):
        audit(settings.out)


def changed_figures(path: Path) -> Iterator[Forgery]:
    """Change one figure in each section of `summary.json`, and every figure in `run` and `timing`."""
    data = path.read_bytes()
    seen: set[str] = set()
    for place in _leaves(msgspec.json.decode(data), ()):
        steps = [step for step in place if isinstance(step, str)]  # list elements are alike
        name = ".".join(steps if steps[0] in ("run", "timing") else steps[:1])
        if name not in seen:
            seen.add(name)
            forged = msgspec.json.decode(data)
            holder = forged
            for step in place[:-1]:
                holder = holder[step]
            holder[place[-1]] = _another(holder[place[-1]])
            yield Forgery(name, path, msgspec.json.format(msgspec.json.encode(forged), indent=2) + b"\n")


def _leaves(node: Any, place: tuple[str | int, ...]) -> Iterator[tuple[str | int, ...]]:
    if isinstance(node, dict | list):
        for step, inner in node.items() if isinstance(node, dict) else enumerate(node):
            yield from _leaves(inner, (*place, step))
    else:
        yield place


def _another(value: Any) -> Any:
    if isinstance(value, bool):
        return not value
    if isinstance(value, str):
        return value[:-1] + ("1" if value[-1:] != "1" else "2")
    return 1 if value is None else value + 1


def test_audit_detects_a_change_to_any_table_column(run: Path) -> None:
    assert passed(run, changed_tables(run)) == []


def test_audit_rejects_a_run_without_its_round_trips(run: Path, tmp_path: Path) -> None:
    pruned = shutil.copytree(run, tmp_path / "pruned", ignore=shutil.ignore_patterns("round_trips.csv"))
    assert "round_trips.csv" in " ".join(audit(run).proven)
    with pytest.raises(DivergedError, match=r"round_trips\.csv"):
        audit(pruned)


def changed_tables(run: Path) -> Iterator[Forgery]:
    for path in (run / "trades.csv", run / "round_trips.csv"):
        head, first, *rows = csv.reader(io.StringIO(path.read_text()))
        for column, name in enumerate(head):
            forged = [*first[:column], _another(first[column]), *first[column + 1 :]]
            yield Forgery(f"{path.name}: {name}", path, _csv([head, forged, *rows]))
        yield Forgery(f"{path.name}: a trade dropped", path, _csv([head, *rows]))
    for path in (run / "equity.parquet", run / "prices.parquet"):
        table = pq.read_table(path)
        for place, name in enumerate(table.column_names):
            values = table[name].to_pylist()
            first = table[name].cast(pa.int64()).to_pylist()[0] if name == "time" else values[0]
            column = pa.array([_another(first)], table[name].type).cast(table[name].type)
            changed = pa.concat_arrays([column, *table[name].slice(1).chunks])
            yield Forgery(f"{path.name}: {name}", path, _parquet(table.set_column(place, name, changed)))
        yield Forgery(f"{path.name}: a row dropped", path, _parquet(table.slice(1)))


def _csv(rows: list[list[str]]) -> bytes:
    out = io.StringIO()
    csv.writer(out, lineterminator="\n").writerows(rows)
    return out.getvalue().encode()


def _parquet(table: pa.Table) -> bytes:
    out = io.BytesIO()
    pq.write_table(table, out)
    return out.getvalue()


# Settings


def test_audit_detects_changed_settings_and_checksums(run: Path) -> None:
    """Settings that do not affect the log may differ, because the changed book gives the same log."""

    def changed(name: str, old: bytes, new: bytes) -> Forgery:
        data = (run / name).read_bytes()
        assert old in data
        return Forgery(f"{name}: {new.decode()}", run / name, data.replace(old, new, 1))

    forgeries = [
        changed("book.json", b'"taker_bps": 10', b'"taker_bps": 1'),
        changed("book.json", b'"stop_atr": 1.5', b'"stop_atr": 1.6'),
        changed("replay.json", b'"end_ns": 17040759', b'"end_ns": 17040752'),
        changed("replay.json", b'"end_ns"', b'"start_ns"'),
        changed("log/SHA256SUMS", b"a", b"b"),
    ]
    assert passed(run, forgeries) == []
