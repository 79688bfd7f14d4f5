"""Each site that raises an alert gives the facts that its sentence needs, and stored sentences get their code."""

import ast
from collections.abc import Iterator
from decimal import Decimal
from functools import cache
from string import Formatter

import pytest
from msgspec.structs import replace

from quorum.schemas.alerts.catalog import ALERTS, Alert, Problem
from quorum.schemas.alerts.problems import PROBLEMS
from quorum.schemas.checks import check
from quorum.schemas.codec import decode, decode_trusted, encode
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.migrations.codes import code_of, is_stored_form
from quorum.streams.workers.alerts.events import kind_of
from tests.support.architecture.tree import ROOT

SENTENCES = {code: row.sentence for code, row in ALERTS.items()} | PROBLEMS
RAISERS = {"Alert", "Problem", "alert_fields", "desk.alert", "desk.refuse", "old_desk.refuse"}
ENVELOPE = {"id": "a", "key": "book", "occurred_at": 10**18, "observed_at": 10**18}


@cache
def sources() -> list[ast.Module]:
    paths = (path for folder in ("agents", "connectors", "streams") for path in (ROOT / folder).rglob("*.py"))
    texts = (path.read_text("utf-8") for path in paths)
    return [ast.parse(text) for text in texts if any(f"{name}(" in text for name in RAISERS)]


def texts_in(node: ast.AST) -> set[str]:
    return {each.value for each in ast.walk(node) if isinstance(each, ast.Constant) and isinstance(each.value, str)}


def faults_in(module: ast.Module) -> Iterator[tuple[str, set[str]]]:
    """Yield each code that has no row, or that is raised without some facts of its sentence."""
    for function in (each for each in ast.walk(module) if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)):
        assignments = [each for each in ast.walk(function) if isinstance(each, ast.Assign)]
        for call in ast.walk(function):
            if not (isinstance(call, ast.Call) and ast.unparse(call.func) in RAISERS and call.args):
                continue
            first = call.args[0]
            if isinstance(first, ast.Constant) and first.value not in SENTENCES:
                yield first.value, set()
            values = [
                first,
                *(each.value for each in assignments if ast.unparse(each.targets[0]) == ast.unparse(first)),
            ]
            given = {keyword.arg for keyword in call.keywords}
            for code in set().union(*map(texts_in, values)) & SENTENCES.keys():
                needed = {name for _, name, _, _ in Formatter().parse(SENTENCES[code]) if name}
                if None not in given and needed - given:  # `**facts` cannot be checked here
                    yield code, needed - given


def test_every_site_gives_the_facts_of_its_sentence() -> None:
    assert [fault for module in sources() for fault in faults_in(module)] == []


def test_a_missing_fact_and_an_unknown_code_are_caught() -> None:
    planted = "def f():\n code = 'paused' if x else 'lessons_off'\n desk.alert(code, note='')\n Problem('typo')"
    assert sorted(faults_in(ast.parse(planted))) == [("paused", {"operator"}), ("typo", set())]


def test_every_code_is_raised_somewhere_and_has_one_meaning() -> None:
    assert SENTENCES.keys() - set().union(*map(texts_in, sources())) == set()
    assert not ALERTS.keys() & PROBLEMS.keys()


@pytest.mark.parametrize("size", [2.0, float("nan"), float("inf")])
def test_facts_are_bounded_json_and_include_those_of_the_reason(size: float) -> None:
    problem = Problem("size_out_of_range", instrument="x" * 5_000, size=size, unit="fraction", max_size=Decimal(1))
    alert = AlertRaised(**ENVELOPE, **Alert("targets_refused", targets="t", reason=problem).fields())
    check(alert)
    assert decode(encode(alert)) == alert
    assert (alert.facts["reason"], alert.facts["max_size"]) == ("size_out_of_range", "1")


def stored(kind: str, fields: str) -> bytes:
    return f'{{"type":"{kind}","id":"a","key":"book","occurred_at":{10**18},"observed_at":{10**18},{fields}}}'.encode()


@pytest.mark.parametrize("read", [decode, decode_trusted])
@pytest.mark.parametrize(
    ("cause", "text", "code", "kind"),
    [
        ("", "the budget of all models per day ($5) is used up: $5 spent", "budget_used_up", "budget"),
        ("", "calls to api.test are paused: the budget of x", "calls_paused", "model"),
        ("", "a paper fill was not booked: record: is empty", "paper_fill_refused", "invariant"),
        ("", "topic fills has lost records, so the executor may refuse", "fills_lost", "invariant"),
        ("c", "A@x: the split of 2 was not applied, because the last price is only 1", "action_not_applied", "other"),
        ("c", "A@x: an entry was missed. The book was to go long", "entry_missed", "other"),
        ("c", "paused by ann: A@x: an entry was missed", "paused", "other"),
        ("c", "the budget of my strategy", "", "other"),
    ],
)
def test_an_alert_of_an_earlier_release_gets_its_code(read, cause: str, text: str, code: str, kind: str) -> None:
    alert = read(stored("AlertRaised", f'"cause":"{cause}","severity":"warning","text":"{text}"'))
    assert (code_of(alert), kind_of(alert)) == (code, kind)


@pytest.mark.parametrize("read", [decode, decode_trusted])
@pytest.mark.parametrize(
    ("reason", "code"),
    [
        ("OrderFilled.id (id 1): is a duplicate of an event taken before", "duplicate"),
        ("OrderFilled.id (id 1): is that of another event taken before", "conflict"),
        ("TradeTicked.occurred_at (id 1): is stale: 1,200 s before the newest tick", "stale"),
        ("BookPaused.book (id 1): there is no book x", "unknown_key"),
        ("BarClosed.type (id 1): belongs on topic bars", "wrong_topic"),
        ("record: is empty", "unreadable"),
        ("BarClosed.low (id 1): is above the high", "invalid"),
    ],
)
def test_a_dead_letter_of_an_earlier_release_gets_its_code(read, reason: str, code: str) -> None:
    letter = read(stored("RecordRefused", f'"payload":"","position":"fills/0/1","reason":"{reason}"'))
    assert code_of(letter) == code


def test_a_sender_cannot_pass_for_a_duplicate_by_what_a_refusal_quotes() -> None:
    reason = "OrderFilled.x: is a duplicate of an event taken before"
    letter = RecordRefused(**ENVELOPE, payload=b"", position="fills/0/1", reason=reason, code="invalid")
    assert code_of(decode(encode(letter))) == "invalid"


def test_an_audit_accepts_an_alert_without_its_new_fields_and_no_other_difference() -> None:
    alert = AlertRaised(**ENVELOPE, cause="c", **Alert("paused", operator="ann", note="lunch").fields())
    old = stored("AlertRaised", '"cause":"c","severity":"warning","text":"paused by ann: lunch"') + b"\n"
    alert = replace(alert, text="paused by ann: lunch")
    assert is_stored_form(old, encode(alert))
    assert not is_stored_form(old.replace(b"warning", b"info"), encode(alert))
    assert not is_stored_form(encode(replace(alert, facts={"operator": "bob"})) + b"\n", encode(alert))
