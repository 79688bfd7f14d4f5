"""At every door, a stated setting acts or is refused, and what a change switches off is no obstacle."""

import json
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest
import yaml
from msgspec.structs import replace

import quorum
from quorum.books.copying import settings_of
from quorum.books.files import inspect_book, load_book, parse_settings
from quorum.cli.live.book_files import load_live_book
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.schemas.book import idle
from quorum.schemas.book.book import decode_book
from quorum.schemas.book.parse import check_book
from quorum.schemas.errors import BookError
from quorum.streams.ops.changes import start_of
from quorum.streams.workers.sequencer.registry import loaded_registry
from tests.support.agents.builders import BTC, TRADING_RULES
from tests.support.cli.commands import quorum as command
from tests.support.cli.commands import refusal
from tests.support.cli.markets import dates, import_bars
from tests.support.settings.harness import book_with
from tests.support.settings.occasions import OWN_RULE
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

    def write(**sections):
        Path("book.yaml").write_text(yaml.safe_dump(BOOK | sections))
        return Path("book.yaml")

    return write


def of_earlier_release():
    """Return a book as 0.5.0 stored it, with two settings that it ignored."""
    book = book_with()
    risk = replace(book.risk, risk_per_trade_pct=1.0)
    return replace(book, risk=risk, execution=replace(book.execution, offset_bps=5.0))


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
        ({"sizing": "fixed_fraction", "kelly_fraction": 0.5}, "without `risk.sizing: kelly`"),
        ({"order_quantity": 1, "risk_per_trade_pct": 1}, "fixes the size; remove one of them, at `risk.risk_per_trade"),
    ],
)
def test_a_sizing_number_of_another_method_is_refused(write, risk, advice):
    assert advice in refusal("replay", write(risk=risk))


def test_an_override_drops_what_it_switches_off(write):
    file = write(execution={"style": "limit", "offset_bps": 5})

    assert load_book(file, ["execution.style=market"]) == load_book(write())


@pytest.mark.parametrize(
    ("execution", "overrides"),
    [
        ({}, ["execution.offset_bps=5"]),
        ({"offset_bps": 5}, ["cash=1000"]),
        ({"style": "limit"}, ["execution.style=market", "execution.offset_bps=5"]),
    ],
)
def test_an_override_excuses_nothing_else(write, execution, overrides):
    with pytest.raises(BookError, match="on market orders"):
        load_book(write(execution=execution), overrides)


def test_another_rule_never_drops_a_stop(write):
    with pytest.raises(BookError, match=r"exits\.stop_pct"):
        load_book(write(), ["strategy.rule=sixty_forty"])


def test_keywords_are_overrides(write):
    file = write(execution={"style": "limit", "offset_bps": 5})

    assert quorum.backtest(file, execution={"style": "market"}).book.execution == book_with().execution
    with pytest.raises(BookError, match="on market orders"):
        quorum.backtest(write(), execution={"style": "market", "offset_bps": 5})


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


def test_a_sweep_of_an_idle_setting_is_refused(write):
    assert "on market orders" in refusal("sweep", write(), "--vary", "execution.offset_bps=2,3")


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


def test_a_change_of_a_running_book_may_keep_its_idle_settings_and_add_none():
    running = of_earlier_release()

    check_book(replace(running, cash=2 * running.cash), running)
    with pytest.raises(BookError, match="offset_bps"):
        check_book(replace(running, execution=replace(running.execution, offset_bps=9.0)), running)


def test_the_averages_that_earlier_starter_books_state_are_accepted():
    assert book_with(OWN_RULE, {"features": {"ema_fast": 60, "ema_slow": 240}}).features.ema_fast == 60
    with pytest.raises(BookError, match=r"strategy\.with"):
        book_with(OWN_RULE, {"features": {"ema_fast": 30, "ema_slow": 240}})


def test_a_live_book_of_an_earlier_release_continues_from_its_file_as_it_ran(tmp_path, monkeypatch, capsys):
    file = tmp_path / "live.yaml"
    written = {
        "name": "book",
        "instruments": [{"id": BTC, **TRADING_RULES}],
        "features": {"bar_s": 1, "ema_fast": 2, "ema_slow": 4},
        "strategy": {"stop_atr": 30},
        "risk": {"manual_trades": True, "risk_per_trade_pct": 1},
        "execution": {"offset_bps": 5},
    }
    file.write_text(yaml.safe_dump(written))
    with pytest.raises(BookError, match="offset_bps"):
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
