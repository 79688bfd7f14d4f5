"""What replays, audits and what-ifs do with a user's code, and with the targets of another program."""

from collections.abc import Iterable
from decimal import Decimal
from itertools import accumulate
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.running import RunningBook
from quorum.books.files import load_book
from quorum.market.frame import Frame
from quorum.replay.audit.journal import read_journal
from quorum.replay.audit.run import audit
from quorum.runs.log import JOURNAL, FileLog
from quorum.runs.rundir import BOOK, RunDir
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import DivergedError
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.targets import EntryChecked, HaltRequested, Leg, Target, TargetsStated
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.agents.builders import at, bar
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.markets import dates, import_bars, summary_of, write_book
from tests.support.replay.archives import archive
from tests.support.replay.forging import seal
from tests.support.runs.caveats import caveat_codes
from tests.support.simulation.hostile import Run, Scenario
from tests.support.simulation.live import LiveHost

COIN = "A/USD@x"
CLOSES = [100.0 + day % 5 for day in range(40)]
RULE = """\
import random
from quorum import rule

print("loaded")

@rule
def wanted(bar, last):
    return {}
"""
RISK = """\
from quorum import Cap, Halt, breaker, risk_check

@risk_check
def small(entry, account):
    return Cap({}, "too large")

@breaker
def weekend(account):
    return Halt("Saturday", 600) if account.weekday == 5 else None
"""
RANDOM = "random.SystemRandom().choice((-1, -0.5, 0, 0.5, 1))"
STEADY = "bar.close > 102"


def book_with(folder: Path, wants: str, cap: str = "", **settings: Any) -> Path:
    import_bars(folder, COIN, dates("2024-01-01", len(CLOSES)), CLOSES)
    risk = {"order_quantity": 10} | ({"code": "limits.py"} if cap else {})
    book = write_book(folder, [], instruments=[{"id": COIN, "shortable": True}], risk=risk, **settings)
    (folder / "rule.py").write_text(RULE.format(wants))
    (folder / "limits.py").write_text(RISK.format(cap))
    return book


def write_session(run: Path, book: Book, journal: Iterable[Event]) -> None:
    run.mkdir()
    (run / BOOK).write_bytes(encode(book))
    log = FileLog(run)
    running = RunningBook(book.name)
    for entry in journal:
        log.journal(entry)
        if entry.seq == 1:
            log.derived(BookRunner(book.name).software_event(entry.observed_at))
        for event in running.process(entry):
            log.derived(event)
    log.close()


def traded(file: Path, kind: str = "replay") -> Path:
    """Return the folder of a book's replay, or of its live session."""
    run = file.parent / "run"
    if kind == "replay":
        result = quorum("replay", file, "--out", run, "--no-report")
        assert not result.code, result
        return run
    bars = [bar(1440 * day, x, key=COIN, interval_s=86_400, volume=1e6) for day, x in enumerate(CLOSES, 1)]
    book = load_book(file)
    session = Scenario(0, book, Frame.of_events(bars, (COIN,)))
    write_session(run, book, Run(session, LiveHost(session).run()).journal)
    return run


@pytest.mark.parametrize("kind", ["replay", "session"])
def test_random_targets_double_no_order_and_fail_only_the_audit_with_code(tmp_path: Path, kind: str) -> None:
    run = traded(book_with(tmp_path, RANDOM), kind)
    approvals = [each.approval for each in RunDir(run).events("orders", OrderRequested)]
    assert len(set(approvals)) == len(approvals) > 10
    fills = RunDir(run).events(JOURNAL, OrderFilled)
    assert set(accumulate(x.quantity if x.side == "buy" else -x.quantity for x in fills)) <= {-10, -5, 0, 5, 10}

    without = quorum("audit", run)
    assert (without.code, "loaded" in without.out) == (0, False), without
    assert "the answers of rule.py" in without.out.partition("taken on trust")[2]
    again = quorum("audit", run, "--code", tmp_path / "rule.py")
    assert (again.code, "journal.jsonl" in again.err) == (1, True), again


@pytest.mark.parametrize("kind", ["replay", "session"])
def test_a_rule_and_a_risk_file_pass_both_audits(tmp_path: Path, kind: str) -> None:
    run = traded(book_with(tmp_path, STEADY, "500"), kind)
    assert {EntryChecked.__name__, HaltRequested.__name__} < RunDir(run).counts(JOURNAL).keys()
    assert not audit(run).reran
    audited = audit(run, code=[tmp_path / "rule.py", tmp_path / "limits.py"])
    assert audited.reran
    assert any("by running that code again" in each for each in audited.proven)
    assert "the run used limits.py" in refusal("audit", run, "--code", tmp_path / "rule.py")


@pytest.mark.parametrize(
    ("old", "new"), [('"size":1.0', '"size":0.2'), ('"notional":500.0', '"notional":600.0'), ("Saturday", "Friday")]
)
def test_a_changed_answer_fails_the_audit_without_code(tmp_path: Path, old: str, new: str) -> None:
    run = traded(book_with(tmp_path, STEADY, "500"))
    journal = run / "log" / "journal.jsonl"
    journal.write_text(journal.read_text().replace(old, new, 1))
    seal(run)
    with pytest.raises(DivergedError):
        audit(run)


@pytest.mark.parametrize(("kind", "field"), [(TargetsStated, "targets"), (EntryChecked, "caps")])
def test_a_session_that_is_forged_throughout_fails_once_its_code_runs(
    tmp_path: Path, kind: type[Event], field: str
) -> None:
    file = book_with(tmp_path, "", "500" if kind is EntryChecked else "", strategy={"rule": "buy_and_hold"})
    journal = read_journal(traded(file, "session") / "log" / "journal.jsonl")
    forged = (replace(each, **{field: ()}) if type(each) is kind else each for each in journal)
    write_session(tmp_path / "forged", load_book(file), forged)
    with pytest.raises(DivergedError, match="run again"):
        audit(tmp_path / "forged", code=[tmp_path / "limits.py"] if kind is EntryChecked else [])


@pytest.mark.parametrize(
    ("wants", "cap", "file", "ending"),
    [
        ("1 / (bar.day != 9)", "", "rule.py", "ZeroDivisionError"),
        ("bar.day < 9 or open('missing.csv')", "", "rule.py", "FileNotFoundError"),
        ("bar.day >= 8", "{}['most']", "limits.py", "KeyError"),
    ],
)
def test_code_that_raises_ends_a_replay_with_its_own_traceback(
    tmp_path: Path, wants: str, cap: str, file: str, ending: str
) -> None:
    result = quorum("replay", book_with(tmp_path, wants, cap), "--out", run := tmp_path / "run")
    assert result.code == 4
    assert [line.split('"')[1] for line in result.err.splitlines() if line.startswith("  File")] == [file]
    assert "2024-01-09" in result.err.partition(f"\n{ending}: ")[2]
    assert audit(run).derived_events == audit(run, code=[*tmp_path.glob("*.py")]).derived_events > 0
    without = quorum("audit", run)
    assert (without.code, "every byte equal; the run did not finish" in without.out) == (0, True)
    again = quorum("audit", run, "--code", tmp_path / "rule.py", "--code", tmp_path / "limits.py")
    assert (again.code, "its code fails again" in again.out, f"\n{ending}: " in again.err) == (4, True, True)


def test_an_invalid_answer_gets_one_sentence(tmp_path: Path) -> None:
    result = quorum("replay", book_with(tmp_path, "3 * (bar.day == 9)"), "--out", tmp_path / "run")
    [sentence] = result.err.splitlines()
    assert result.code
    assert all(each in sentence for each in ("rule.py", "must be from -1 to 1", "2024-01-09"))
    assert audit(tmp_path / "run").derived_events
    again = quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py")
    assert (again.code, "must be from -1 to 1" in again.err) == (4, True)


def test_a_what_if_runs_the_strategy_afresh(tmp_path: Path) -> None:
    run = traded(book_with(tmp_path, RANDOM))
    again = tmp_path / "again"
    result = quorum("replay", run, "--rule", tmp_path / "rule.py", "--out", again)
    assert not result.code, result
    assert [*RunDir(run).events(JOURNAL, TargetsStated)] != [*RunDir(again).events(JOURNAL, TargetsStated)]


@pytest.mark.parametrize(
    ("topic", "late_s", "prices"), [("targets", 0, [102, 100]), ("external-targets", 1, [103, 101])]
)
def test_only_an_outsiders_targets_are_reused(tmp_path: Path, topic: str, late_s: int, prices: list[int]) -> None:
    book = book_with(tmp_path, "0", strategy={"rule": "external"})
    run = tmp_path / "run"
    rows = []
    for day, size in (3, 1.0), (6, 0.0):
        now = at(1440 * day) + late_s * NS_PER_S
        targets = (Target(instrument=COIN, legs=(Leg(size=size),)),)
        name = load_book(book).name
        event = TargetsStated(id=str(day), key=name, occurred_at=now, observed_at=now, targets=targets, saw=900 + day)
        rows.append((event.id, name, now, now, encode(event)))
    archive(tmp_path / "archive", **{topic: rows})
    assert "external_targets" in caveat_codes(summary_of(book))
    assert [each.price for each in RunDir(run).events(JOURNAL, OrderFilled)] == prices
    assert "2 answers of an external strategy" in str(audit(run).proven)

    smaller = tmp_path / "smaller"
    result = quorum("replay", run, "--set", "risk.order_quantity=4", "--out", smaller)
    assert "could not react" in " ".join(result.out.split())
    assert [each.quantity for each in RunDir(smaller).events(JOURNAL, OrderFilled)] == [Decimal(4)] * 2
    assert not quorum("replay", run, "--rule", tmp_path / "rule.py", "--out", tmp_path / "own").code
    assert not [*RunDir(tmp_path / "own").events(JOURNAL, OrderFilled)]
