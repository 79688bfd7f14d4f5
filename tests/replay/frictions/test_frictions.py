"""From the idea to reality: every row against a plain loop or an independent calculation."""

import json
import shutil
from decimal import Decimal
from itertools import count
from math import floor
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import numpy as np
import pyarrow as pa
import pytest

import quorum
from quorum.connectors.voters import VOTERS
from quorum.indicators import series
from quorum.replay.backtest import Backtest
from quorum.replay.difference import rerun
from quorum.replay.frictions.steps import NOT_LIMITS
from quorum.replay.frictions.table import frictions_of
from quorum.reports.pages.compare import Finished
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.codec import encode
from quorum.schemas.errors import DivergedError
from quorum.schemas.events.control import BookPaused, RulesChanged
from quorum.schemas.events.targets import Leg, Target, TargetsStated
from quorum.strategies.host import loading
from tests.support.cli import commands
from tests.support.replay.archives import BTC, DAY, ETH, Row, archive, quote
from tests.support.research.earnings.planted import MOVES, Planted, planted_run

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")

CASH = 10_000
BOOK = {
    "name": "idea",
    "cash": CASH,
    "instruments": [{"id": BTC, "lot_size": 1}],
    "features": {"bar_s": 86_400, "ema_fast": 1, "ema_slow": 2, "atr": 1},
    "venue": {"maker_bps": 0, "taker_bps": 0, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0, "funding_pct": 0},
}
OPENS = [100, 100, 101, 103, 104, 108, 111, 109, 107, 113, 115, 112, 111, 105, 102, 104, 107, 112, 118]
CLOSES = [100, 101, 102, 103, 107, 112, 110, 106, 112, 116, 113, 110, 106, 103, 103, 106, 111, 117, 119]
TRADES = (3, 5), (7, 9), (11, 13), (15, 17)
"""The bars at whose closes the rule enters and exits. The third trade loses."""
SIGNAL = [float(any(first <= n < last for first, last in TRADES)) for n in range(len(CLOSES))]
COUNTING = f"""from quorum import rule
signal = iter({SIGNAL})  # a second replay fails unless it loads the file anew
print("loaded")
@rule
def follow(bar, last):
    return next(signal)
"""


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def days(closes: list[int], opens: list[int] | None = None, key: str = BTC) -> list[Row]:
    prices = zip(count(DAY + NS_PER_DAY, NS_PER_DAY), opens or [closes[0], *closes], closes)
    return [(key, at - NS_PER_DAY, at, at, o, max(o, c), min(o, c), c, 1e6, NS_PER_DAY) for at, o, c in prices]


def replayed(rule: Any, data: dict[str, list[Row]] | None = None, **changes: Any) -> quorum.Run:
    """Replay a function, or the text of a file."""
    if isinstance(rule, str):
        Path("rule.py").write_text(rule)
    place = archive(Path("archive"), **(data or {"bars": days(CLOSES, OPENS)}))
    rule = "rule.py" if isinstance(rule, str) else rule
    return quorum.backtest(BOOK, archive=place, rule=rule, out="run", report=False, **changes)


def changes_of(run: quorum.Run) -> dict[str, float]:
    return {row["step"]: row["change"] for row in run.frictions().to_pylist() if row["change"]}


def archived(event: Event) -> Row:
    return event.id, event.key, event.occurred_at, event.observed_at, encode(event)


@quorum.rule
def hold(bar: Any, last: Any) -> float:
    return quorum.LONG


def by_loop(steps: int) -> float:
    """Return the profit with the first so many frictions."""
    lots, fees, slippage, delay, limits, breakers, votes = (steps > n for n in range(7))
    equity = float(CASH)
    rate = 0.002 * fees + 0.0005 * slippage
    slip = 0.003 * slippage
    for first, last in TRADES:
        if votes and first == 7:
            continue
        bought, sold = (OPENS[n + 1] if delay else CLOSES[n] for n in (first, last))
        shares = equity / max(CLOSES[first], bought * (1 + slip) * (1 + rate))
        shares = min(floor(shares) if lots else shares, 60 if limits else shares)
        gain = shares * (sold * (1 - slip) * (1 - rate) - bought * (1 + slip) * (1 + rate))
        equity += gain
        if breakers and gain < 0:
            break
    return equity - CASH


def test_every_row_equals_a_plain_loop_and_they_add_up_as_printed() -> None:
    with patch.dict(VOTERS, {"trend": Planted([-(day in (7, 8, 9)) for day in range(20)], "0")}):
        run = replayed(
            COUNTING,
            venue={"fees": {"test": {"taker_bps": 20, "spread_bps": 10}}, "slippage_bps": 30},
            risk={"max_quantity": {BTC: 60}, "scale_by_conviction": False, "confidence_threshold": 0},
            breakers={"max_losing_streak": 1, "resets": {"losing_streak": "operator"}},
            models={"veto": {"kind": "trend"}},
            analysts={"models": ["veto"], "every_min": 1440},
            consensus={"agree": 1},
            strategy={"mode": "advisory", "bias_ttl_min": 1500},
        )
    found = json.loads(commands.quorum("explain", "run", "--code", "rule.py", "--json").out)["frictions"]
    assert [float(row["profit"]) for row in found["rows"]] == pytest.approx([*map(by_loop, range(8))], abs=0.006)
    assert len({row["profit"] for row in found["rows"]}) == 8
    total = sum(Decimal(row["change_pct"]) for row in found["rows"])
    assert float(total) == pytest.approx(run.metrics["total_return_pct"], abs=0.0001)
    printed = commands.quorum("explain", "run", "--code", "rule.py").out.partition("Without frictions")[2]
    for lines in printed.splitlines(), repr(run.frictions()).splitlines()[1:]:
        plain = [line.replace("\N{MINUS SIGN}", "-").replace(",", "") for line in lines if line.strip()]
        *rows, whole = np.array([[*map(Decimal, line.split()[-3:])] for line in plain[:9]])
        assert [*np.cumsum(rows, 0)[:, 0]] == [row[1] for row in rows]
        assert [*np.sum(rows, 0)[::2]] == [*whole[1:]] == [round(total, 2), Decimal(found["total"]["profit"])]


def test_the_idea_is_the_shifted_signal_times_the_returns() -> None:
    random = np.random.default_rng(1)
    close = 900 * np.cumprod(random.uniform(0.97, 1.03, 60))
    signal = random.integers(0, 2, 60).astype(float)
    prices = {"open": close * 1.004, "high": close * 1.01, "low": close * 0.99, "close": close, "volume": close * 1e4}
    bars = pa.table({"date": np.busday_offset(np.datetime64("2023-01-02"), np.arange(60)).astype("M8[s]")} | prices)
    run = quorum.backtest(bars=bars, signal=signal, report=False)
    expected = 100 * np.prod(1 + signal[:-1] * (close[1:] / close[:-1] - 1)) - 100
    assert run.frictions()["return_pct"][0].as_py() == pytest.approx(expected, abs=0.0001)


def test_a_friction_that_the_book_lacks_costs_no_replay(monkeypatch: pytest.MonkeyPatch) -> None:
    backtest = Mock(wraps=Backtest)
    monkeypatch.setattr(rerun, "Backtest", backtest)
    run = replayed(hold)
    progress = Mock()
    frictions_of(Finished.read(run.folder), named=run.book.code, on_progress=progress)
    assert backtest.call_count == 4  # the run, and without delay, the overrun of stops, and lots
    progress.assert_called_with(4, 4)


def test_every_limit_is_off_by_default() -> None:
    assert {name for name in RiskSettings.__struct_fields__ if getattr(RiskSettings(), name)} <= set(NOT_LIMITS)


def test_weights_beyond_a_limit_are_held_in_full_without_it() -> None:
    @quorum.portfolio(every="bar")
    def levered(day: quorum.Day) -> dict[str, float]:
        return {"BTC": 1.5, "ETH": -0.5}

    bars = days([100, 100, 110]) + days([50, 50, 48], key=ETH)
    run = replayed(levered, {"bars": bars}, instruments=[{"id": BTC}, {"id": ETH}], risk={"max_net_exposure_pct": 50})
    assert changes_of(run) == {"idea": 1_500 + 200, "limits": -850}


def test_quotes_trade_at_their_middle_without_the_spread() -> None:
    middles = [(DAY + (20 * n + 5) * NS_PER_S, 100.0 if n < 8 else 110.0) for n in range(20)]
    quotes = [quote(BTC, n, at, mid - 0.5, ask=mid + 0.5) for n, (at, mid) in enumerate(middles)]
    rule = quorum.rule(lambda bar, last: float(bar.close < 105))  # noqa: ARG005
    run = replayed(rule, {"quotes": quotes}, features={"bar_s": 60})
    assert changes_of(run) == {"idea": 100 * 10, "slippage": -99 * 2 * 0.5 - 10}  # the cash buys 99 at the ask
    assert "2 of the market orders took the next price" in repr(run.frictions())


def test_funding_is_a_fee_that_the_strategy_still_reads() -> None:
    @quorum.rule
    def carry(bar: Any, last: Any, rate: Any = series("funding")) -> float:  # noqa: B008
        return 0.5 if rate > 0 else 0.0

    times = [DAY + day * NS_PER_DAY + 480 * NS_PER_MIN for day in range(3)]
    data = {"bars": days([100, 100, 100, 110]), "funding": [(str(at), BTC, at, at, 0.001) for at in times]}
    run = replayed(carry, data, instruments=[{"id": BTC, "kind": "perpetual"}])
    assert changes_of(run) == {"idea": 50 * 10, "fees": -2 * 5}


def test_interest_is_financing() -> None:
    run = replayed(
        hold, {"bars": days([100] * 4)}, risk={"order_pct": 200}, venue={"interest": {"USD": {"debit_pct": 36.5}}}
    )
    assert changes_of(run)["fees"] == pytest.approx(CASH - CASH * 1.001**3, abs=0.01)  # from the first close on


@pytest.mark.parametrize(
    ("kind", "fields", "taken"),
    [(BookPaused, {}, {"breakers": -1_000}), (RulesChanged, {"changes": {"max_position_pct": 40}}, {"limits": -600})],
)
def test_an_operators_command_is_a_friction(kind: Any, fields: dict[str, Any], taken: dict[str, int]) -> None:
    at = DAY + NS_PER_DAY + NS_PER_MIN
    command = kind(id="1", key="idea", occurred_at=at, observed_at=at, operator="ann", **fields)
    rule = quorum.rule(lambda bar, last: float(bar.close > 95))  # noqa: ARG005
    run = replayed(rule, {"bars": days([90, 100, 110]), "control": [archived(command)]})
    assert changes_of(run) == {"idea": 1_000, **taken}


def test_the_checks_in_a_strategys_own_file_are_limits() -> None:
    source = COUNTING + "from quorum import Cap, risk_check\n"
    source += "@risk_check\ndef never(entry, account):\n    return Cap(0, 'no')\n"
    found = changes_of(replayed(source, risk={"code": "rule.py"}))
    assert found["idea"] == pytest.approx(by_loop(0), abs=0.006)
    assert found["limits"] == pytest.approx(-found["idea"] - found["lots"] - found["delay"])


def test_another_programs_targets_stay() -> None:
    at = DAY + NS_PER_DAY
    targets = (Target(instrument=BTC, legs=(Leg(size=1.0),)),)
    stated = TargetsStated(id="1", key="idea", occurred_at=at, observed_at=at, targets=targets, bar_end=at)
    data = {"bars": days([100, 110], [100, 102]), "targets": [archived(stated)]}
    run = replayed(None, data, strategy={"rule": "external"})
    assert changes_of(run) == {"idea": 1_000, "delay": -98 * 2 - 2 * 10}  # the cash buys 98 at the open
    assert "could not react" in repr(run.frictions())


def test_a_vote_that_is_the_strategy_keeps_its_answers_although_the_prompt_shows_the_costs(tmp_path: Path) -> None:
    prompt = {"name": "own", "version": 1, "shows": ["price"], "text": "Trade?\n---\n{{close}} {{costs}} {{account}}"}
    run = planted_run(tmp_path, {"venue.fee_per_share": 0.25, "analysts.prompt": prompt})
    found = frictions_of(run)
    changes = {row.step: row.change for row in found.rows if row.change}
    assert changes == {"idea": sum(map(abs, MOVES)), "fees": -32 * 2 * 0.25}
    assert "whole strategy" in found.notes[1]


def test_a_function_that_has_changed_gets_no_table() -> None:
    sizes = [1.0]
    run = replayed(quorum.rule(lambda bar, last: sizes[0]))  # noqa: ARG005
    sizes[0] = 0.5
    with pytest.raises(DivergedError, match=r"the fills differ from 2017-07-15.*its function reads something"):
        run.frictions()
    assert "call `run.frictions()` there" in obstacle()


def obstacle(*options: str) -> Any:
    explained = json.loads(commands.quorum("explain", "run", "--json", *options).out)
    assert explained["profit"]
    assert bool(explained["frictions"]) != bool(explained["why_no_frictions"])
    return explained["why_no_frictions"]


def test_a_run_that_cannot_be_replayed_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    run = replayed(COUNTING)
    monkeypatch.setattr(loading, "_LOADED", set())  # as in another process
    assert "--code FILE" in obstacle()
    with pytest.raises(quorum.QuorumError, match="is not trusted"):
        run.frictions()
    assert not any(map(loading.has_run, run.book.code))
    shutil.move("archive", "moved")
    assert "its archive was not found" in obstacle("--code", "rule.py")
    assert obstacle("--code", "rule.py", "--archive", "moved") is None
    Path("run/replay.json").unlink()
    assert "is a live session" in obstacle("--code", "rule.py")
