"""At every door, a stated setting acts or is named as unused. Only a safeguard that would be lost is refused."""

import json
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest
import yaml
from msgspec.structs import replace

import quorum
from quorum.books import unused
from quorum.books.copying import settings_of
from quorum.books.files import inspect_book, load_book, parse_settings
from quorum.cli.live.book_files import load_live_book
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.schemas.book import idle
from quorum.schemas.book.book import decode_book
from quorum.schemas.book.parse import check_book
from quorum.schemas.errors import IdleSettingError
from quorum.streams.ops.changes import start_of
from quorum.streams.workers.sequencer.registry import loaded_registry
from tests.support.agents.builders import BTC, TRADING_RULES
from tests.support.cli.commands import quorum as command
from tests.support.cli.commands import refusal
from tests.support.cli.markets import dates, import_bars
from tests.support.settings.harness import book_with
from tests.support.streams.transports.embedded.rig import running

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")

STOCK = "A@x"
CLOSES = [100 + 10 * (day // 10 % 2) + day % 3 for day in range(80)]
BOOK = {
    "name": "idle",
    "archive": "archive",
    "instruments": [{"id": STOCK}],
    "features": {"bar_s": 86_400, "ema_fast": 2, "ema_slow": 4},
    "exits": {"stop_pct": 5},
}
BOTH_METHODS = {"risk_per_trade_pct": 1, "target_volatility_pct": 2}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("idle")
    import_bars(folder, STOCK, dates("2024-01-01", len(CLOSES)), CLOSES)
    return folder


@pytest.fixture
def write(folder, monkeypatch):
    monkeypatch.chdir(folder)
    unused._tell_once.cache_clear()

    def write(**sections):
        Path("book.yaml").write_text(yaml.safe_dump(BOOK | sections))
        return Path("book.yaml")

    return write


def of_earlier_release():
    """Return a book as 0.5.0 stored it, with two settings that it ignored."""
    book = book_with()
    risk = replace(book.risk, risk_per_trade_pct=1.0)
    return replace(book, risk=risk, execution=replace(book.execution, offset_bps=5.0))


def stored_by_earlier_release():
    settings = msgspec.to_builtins(of_earlier_release())
    del settings["origins"]
    return msgspec.json.encode(settings)


def test_a_risk_of_one_percent_with_a_stop_of_five_trades_a_fifth_of_the_equity(write):
    plain = quorum.backtest(write())
    sized = quorum.backtest(write(), risk={"risk_per_trade_pct": 1})

    assert plain.metrics["gross_exposure_pct"] > 60
    assert 10 < sized.metrics["gross_exposure_pct"] < 20


def test_a_sizing_number_selects_its_method_also_at_its_default():
    assert book_with({"risk.risk_per_trade_pct": 0.5}).risk.sizing == "risk_per_trade"


@pytest.mark.parametrize(
    ("risk", "advice"),
    [
        (BOTH_METHODS, "belong to different methods"),
        ({"order_quantity": 1, "risk_per_trade_pct": 1}, "fixes the size; remove one of them, at `risk.risk_per_trade"),
    ],
)
def test_a_sizing_number_of_another_method_is_refused(write, risk, advice):
    assert advice in refusal("replay", write(risk=risk))


def test_an_override_drops_what_it_switches_off(write):
    file = write(execution={"style": "limit", "offset_bps": 5})

    assert load_book(file, ["execution.style=market"]) == load_book(write())


@pytest.mark.parametrize(
    ("sections", "overrides", "named"),
    [
        ({}, ["execution.offset_bps=5"], "execution.offset_bps"),
        ({"execution": {"offset_bps": 5}}, [], "execution.offset_bps"),
        ({"risk": {"sizing": "fixed_fraction", "kelly_fraction": 0.5}}, [], "risk.kelly_fraction"),
        (
            {"breakers": {"max_drawdown_pct": None, "responses": {"drawdown": "close"}}},
            [],
            "breakers.responses.drawdown",
        ),
        ({"strategy": {"mode": "consensus"}, "analysts": {"models": []}}, [], "strategy.mode"),
    ],
)
def test_an_idle_setting_runs_and_is_named_once(write, capsys, sections, overrides, named):
    plain = load_book(write())
    file = write(**sections)

    assert load_book(file, overrides) == load_book(file, overrides) == plain
    assert list(load_book(file, overrides).origins.unused) == [named]
    assert capsys.readouterr().err.count(named) == 1


@pytest.mark.parametrize(
    ("sections", "setting"),
    [
        ({"strategy": {"rule": "sixty_forty"}}, "exits.stop_pct"),
        ({"breakers": {"responses": {"drawdown": "close"}}}, "breakers.responses.drawdown"),
        ({"strategy": {"flat_before_close_min": 5}}, "strategy.flat_before_close_min"),
    ],
)
def test_a_safeguard_that_would_be_lost_is_refused_whatever_else_is_overridden(write, sections, setting):
    with pytest.raises(IdleSettingError) as refused:
        load_book(write(**sections), ["cash=1000"])

    assert refused.value.facts["setting"] == setting


def test_another_rule_drops_a_stop_and_says_so_but_not_with_real_money(write):
    another_rule = ["strategy.rule=sixty_forty"]
    account = {"kind": "own", "max_order_notional": 1, "max_position_notional": 1}
    account |= {"max_orders_per_day": 1, "max_daily_loss": 1}

    assert "exits.stop_pct" in inspect_book(write(), another_rule).origins.unused
    with pytest.raises(IdleSettingError):
        inspect_book(write(accounts={"x": account}), another_rule)


def test_a_rule_of_the_library_does_not_get_the_parameters_of_the_one_that_it_replaces(write):
    file = write(strategy={"rule": "ema_trend", "with": {"fast.period": 3, "slow.period": 8}})

    assert load_book(file, ["strategy.rule=macd_cross"]).strategy.settings == {}
    assert load_book(file, ["strategy.rule=ema_trend"]).strategy.settings == {"fast.period": 3, "slow.period": 8}


def test_a_variable_of_another_program_does_not_get_a_book_refused(write, monkeypatch):
    plain = load_book(write())
    monkeypatch.setenv("CONFIDENCE_THRESHOLD", "0.5")

    assert load_book(write()) == plain


def test_keywords_are_overrides(write):
    file = write(execution={"style": "limit", "offset_bps": 5})
    book = quorum.backtest(file, execution={"style": "market"}).book

    assert book.execution == book_with().execution
    assert list(book.origins.unused) == ["execution.offset_bps"]


def test_a_new_book_is_written_without_what_was_dropped(write):
    file = write(execution={"style": "limit", "offset_bps": 5})

    assert command("new", "copy.yaml", "--like", file, "--set", "execution.style=market").code == 0
    assert load_book(Path("copy.yaml")).execution == load_book(write()).execution


def test_a_sweep_may_vary_the_method_of_a_book_with_the_numbers_of_several(write):
    methods = ["fixed_fraction", "risk_per_trade", "volatility"]
    vary = {"risk.sizing": methods, "risk.kelly_fraction": [0.5]}
    options = ["--vary", f"risk.sizing={','.join(methods)}", "--vary", "risk.risk_per_trade_pct=1,2"]

    swept = quorum.sweep(write(risk=BOTH_METHODS), vary, workers=1)

    assert len(set(swept.results["total_return_pct"].to_pylist())) == 3
    assert command("sweep", write(risk=BOTH_METHODS), *options, "--workers", "1").code == 0


def test_a_sweep_names_an_idle_setting_but_none_that_acts_in_some_of_its_runs(write):
    idle_only = command("sweep", write(), "--vary", "execution.offset_bps=2,3", "--workers", "1")
    file = write(execution={"offset_bps": 5})
    sometimes = command("sweep", file, "--vary", "execution.style=market,limit", "--workers", "1", "--force")

    assert (idle_only.code, idle_only.err.count("unused: execution.offset_bps")) == (0, 1)
    assert (sometimes.code, sometimes.err.count("unused")) == (0, 0)


def test_a_what_if_selects_the_method_of_a_number():
    changed = changed_book(book_with(), WhatIfChange(settings={"risk.risk_per_trade_pct": 1}))

    assert changed.risk.sizing == "risk_per_trade"


def test_a_what_if_changes_the_costs_that_a_venue_has_inherited():
    book = book_with({"venue.fees.test": {"maker_bps": 1}})

    fees = changed_book(book, WhatIfChange(settings={"venue.taker_bps": 50, "venue.maker_bps": 5})).venue.fees["test"]

    assert (fees.taker_bps, fees.maker_bps) == (50, 1)


@pytest.mark.parametrize("fees", [{"fee_per_share": 1, "taker_bps": 10}, {"fee_per_share": 0}, {"min_fee": 1}])
@pytest.mark.parametrize("venue", [{}, {"fee_per_share": 2, "maker_bps": 3}])
def test_a_what_if_without_a_change_keeps_the_costs(venue, fees):
    book = book_with({"venue": venue | {"fees": {"test": fees, "BTC/USD@test": {"spread_bps": 2}}}})

    assert changed_book(book, WhatIfChange()) == book


def test_a_stored_book_keeps_its_idle_settings_and_its_behavior(tmp_path):
    stored = of_earlier_release()
    file = tmp_path / "book.json"
    file.write_bytes(msgspec.json.encode(stored))

    assert decode_book(file.read_bytes()) == stored
    assert inspect_book(file) == book_with()
    assert changed_book(stored, WhatIfChange()) == book_with()
    assert parse_settings(json.loads(json.dumps(settings_of(stored, tmp_path))), tmp_path / "copy.yaml") == book_with()


def test_a_what_if_can_wake_a_stored_idle_setting():
    changed = changed_book(of_earlier_release(), WhatIfChange(settings={"execution.style": "limit"}))

    assert changed.execution.offset_bps == 5


def test_a_change_of_a_running_book_may_keep_its_idle_safeguards_and_add_none():
    running = decode_book(stored_by_earlier_release())

    check_book(replace(running, cash=2 * running.cash), running)
    with pytest.raises(IdleSettingError):
        check_book(replace(running, risk=replace(running.risk, risk_per_trade_pct=2.0)), running)


def test_the_averages_of_a_new_book_are_not_named_beside_another_rule(write):
    assert command("new", "fresh.yaml", "--archive", "archive", "--rule", "ema_cross").code == 0

    assert load_book(Path("fresh.yaml"), ["strategy.rule=macd_cross"]).origins.unused == {}


def test_a_live_book_of_an_earlier_release_continues_from_its_file_as_it_ran(tmp_path, monkeypatch, capsys):
    file = tmp_path / "live.yaml"
    written = {
        "name": "book",
        "instruments": [{"id": BTC, **TRADING_RULES}],
        "features": {"bar_s": 1, "ema_fast": 2, "ema_slow": 4},
        "strategy": {"stop_atr": 30},
        "risk": {"manual_trades": True, "risk_per_trade_pct": 1},
        "breakers": {"responses": {"drawdown": "close"}},
    }
    file.write_text(yaml.safe_dump(written))
    with pytest.raises(IdleSettingError):
        load_live_book(file, None)

    with ExitStack() as stack:
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(idle, "NEEDS", ())
            stored = load_book(file, ["risk.sizing=fixed_fraction"])
            rig = stack.enter_context(running(stored))
        rig.open_position()

        start = start_of(loaded_registry(rig.log), load_live_book(file, None))
        rig.apply(replace(start.book, cash=2 * stored.cash))

        assert (start.book, start.is_new_or_edited) == (stored, False)
        assert "a new book would be refused" in capsys.readouterr().err
        assert loaded_registry(rig.log).books[0].cash == 2 * stored.cash
        assert rig.position
        rig.audit(tmp_path / "session")
