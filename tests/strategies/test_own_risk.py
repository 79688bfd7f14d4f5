"""A user's risk checks and breakers only ever reduce risk, say why, and fail loudly."""

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import BreakerTripped, ConfirmationRequested, TradeApproved
from quorum.schemas.events.operations import AlertRaised
from quorum.strategies.host.host import CodeHost
from quorum.streams.workers.alerts.events import kind_of
from tests.support.agents.answers import filled, wants
from tests.support.agents.builders import BTC, ETH, at, bar, clock, confirm, make_book, resume, rules, target_book
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import orders_in, rejection_of, set_position
from tests.support.replay import archives
from tests.support.replay.market import Market, book_of, engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.live import LiveBook
from tests.support.strategies.rules import rule_book, rule_file

PAGE = (Path(__file__).parents[2] / "docs" / "strategies.md").read_text(encoding="utf-8")
[SOURCE] = [code for code in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if "@risk_check" in code]
EXAMPLES = Code.of("limits.py", SOURCE)
FILE = """
from math import nan
from quorum import Cap, Halt, breaker, risk_check
@risk_check
def mine(entry, account): return {}
@breaker
def first(account): return {}
@breaker
def second(account): return {}
"""


def code_of(cap: str = "None", first: str = "None", second: str = "None") -> Code:
    return Code.of("limits.py", FILE.format(cap, first, second))


def scene_with(code: Code, **risk: Any) -> Scene:
    """Return a book whose full entry is 100 units at 100."""
    scene = Scene(target_book((BTC, ETH), models=0, risk={"code": code, "max_price_age_s": 10**6, **risk}))
    scene.send(clock(0), bar(1, 100.0), bar(1, 100.0, key=ETH))
    return scene


@pytest.mark.parametrize(("cap", "quantity", "most"), [(4_000, 40, 4_000), (12_000, 100, 12_000), (1e300, 100, 25_000)])
def test_a_cap_only_reduces_and_goes_to_the_venue(cap: float, quantity: int, most: int) -> None:
    answers = scene_with(code_of(f"Cap({cap}, 'why')")).send(rules(1, order_pct=10), wants(1, "long"))
    order = orders_in(answers)["entry"]
    clamps = only(TradeApproved, answers).clamps
    assert order.quantity == quantity
    assert order.max_notional == most
    assert [(clamp.limit, clamp.reason) for clamp in clamps] == [("mine", "why")] * (quantity < 100)


@pytest.mark.parametrize(("later", "quantities"), [(0.5, [50]), (0.2, [20]), (1.0, [50]), (0.0, [])])
def test_a_confirmed_trade_is_capped_again_but_not_halved_twice(later: float, quantities: list[int]) -> None:
    code = code_of(f"Cap(entry.notional * (0.5 if account.hour < 0.02 else {later}), 'why')")
    scene = scene_with(code, confirm_above_notional=1_000)
    asked = only(ConfirmationRequested, scene.send(wants(1, "long")))
    assert [each.quantity for each in all_of(TradeApproved, scene.send(confirm(2, asked.id)))] == quantities


@pytest.mark.parametrize("role", ["cap", "first"])
@pytest.mark.parametrize("bad", ["1 / 0", "Cap(nan, '')", "Halt('', nan)", "False"])
def test_a_failure_refuses_loudly_and_blocks_no_exit(role: str, bad: str) -> None:
    risk = {"code": code_of(**{role: f"{bad} if account.hour > 0.02 else None"})}
    scene = LiveBook(rule_book(rule_file("return (bar.close - 100) / 2"), risk=risk), at(0))
    entry = orders_in(scene.send(bar(1, 101)))["entry"]
    scene.send(filled(entry, 101))
    answers = scene.send(bar(2, 102))
    assert orders_in(answers) == {}
    assert (only(AlertRaised, answers).severity, only(BreakerTripped, answers).rule) == ("critical", "custom_failed")
    assert kind_of(only(AlertRaised, answers)) == "rule"
    assert orders_in(scene.send(bar(3, 100)))["exit"].quantity == entry.quantity


def test_a_breaker_cancels_entries_and_a_shorter_halt_does_not_end_it() -> None:
    scene = scene_with(code_of("None", *(f"Halt('why', {m}) if account.hour == 1 else None" for m in (None, 5))))
    entry = orders_in(scene.send(wants(1, "long")))["entry"]
    assert scene.desk.decision_due_at <= at(60), "the check must not be skipped"
    answers = scene.send(clock(60))
    assert cancels(answers) == {entry.id}
    assert [each.reason for each in all_of(BreakerTripped, answers)] == ["first: why", "second: why"]
    assert rejection_of(scene.send(clock(70), wants(70, "long", ETH)))[:2] == ("breaker", "custom")
    assert orders_in(scene.send(resume(71), wants(71, "long", ETH)))


def test_the_documented_examples_do_what_they_say() -> None:
    scene = scene_with(EXAMPLES)
    assert rejection_of(scene.send(wants(1, "long"))) == ("risk rule", "loss_at_stop", "", "no stop")
    assert set_position(scene, "long", stop_pct=1.25) == 80
    assert set_position(scene, "long", key=ETH, stop=99.9) == 70
    deposit = scene.change(replace(scene.desk.book, cash=scene.desk.book.cash * 2))
    assert all_of(BreakerTripped, deposit + scene.send(clock(60))) == [], "a deposit is no profit"
    assert only(BreakerTripped, scene.send(bar(62, 106.0), clock(120))).until == at(24 * 60)


def replayed(code: Code, rows: int) -> MemoryLog:
    book = book_of()
    market = Market(1, minutes=600)
    log = MemoryLog()
    engine = engine_of(replace(book, risk=replace(book.risk, code=code)), log)
    list(engine.run(market.frames(rows), market.inputs))
    return log


@pytest.mark.slow
def test_bulk_and_single_steps_check_at_the_same_moments() -> None:
    code = code_of(first="Halt(str(account), 3) if account.equity < account.peak else None")
    whole = replayed(code, 65_536)
    assert str(whole.lines).count("first: Account") > 3
    assert whole.lines == replayed(code, 1).lines


def test_a_failure_ends_a_replay() -> None:
    with pytest.raises(ZeroDivisionError, match=r"limits\.py failed in mine at 2"):
        replayed(code_of("1 / 0"), 65_536)


def test_a_run_reports_the_reasons_and_its_file_runs_again_only_if_named(tmp_path: Path) -> None:
    code = code_of("Cap(50, 'small steps')", "Halt('a break', 5) if account.hour == 1 else None")
    (tmp_path / "limits.py").write_text(code.source, encoding="utf-8")
    (tmp_path / "a.yaml").write_text(
        f"{{name: a, instruments: [id: {archives.BTC}], features: {{ema_fast: 2, ema_slow: 4}},"
        " risk: {code: limits.py}}",
        encoding="utf-8",
    )
    market = archives.archive(tmp_path / "market", bars=[archives.bar(minute=n, close=100 + n % 17) for n in range(90)])
    RunningReplay(load_book(tmp_path / "a.yaml"), BacktestOptions(archive=market, out=tmp_path / "run")).run(
        lambda _: None
    )
    report = (tmp_path / "run" / "report.html").read_text(encoding="utf-8")
    assert [reason for reason in ("small steps", "a break") if reason not in report] == []
    assert audit(tmp_path / "run", code=[tmp_path / "limits.py"]).derived_events
    assert not audit(tmp_path / "run").reran
    with pytest.raises(BookError, match="never run"):
        load_book(tmp_path / "run" / "book.json")


@pytest.mark.parametrize(
    ("sections", "message"),
    [
        ({"risk": {"code": Code.of("a.py", "def mine(account): pass")}}, "mark 1 to"),
        ({"risk": {"code": Code.of("a.py", "import quorum\n@quorum.breaker\ndef mine(): pass")}}, "these parameters"),
        ({"strategy": {"rule": EXAMPLES}}, "as risk.code"),
    ],
)
def test_checks_that_would_not_run_are_an_error(sections: dict[str, Any], message: str) -> None:
    with pytest.raises(BookError, match=message):
        CodeHost(Desk(make_book(**sections)))
