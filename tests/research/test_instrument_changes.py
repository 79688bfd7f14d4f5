"""An entry of `instruments` changes only that instrument, at every door, under any name that a result shows."""

from functools import partial

import numpy as np
import pyarrow as pa
import pytest
import yaml

import quorum
from quorum.books.files import load_book
from quorum.research.backtest import CaveatWarning
from quorum.research.gym.env import task_of
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import BookError
from tests.support.cli.commands import EXAMPLES

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
LISTED = [{"id": "ACME@file", "shortable": False}, {"id": "BRK.B@file"}, {"id": "BTC/USD@file"}]
ACME, BERKSHIRE, BITCOIN = LISTED


def bars(seed):
    close = 50 * np.exp(np.random.default_rng(seed).normal(0, 0.01, 40).cumsum())
    days = np.busday_offset("2020-01-02", np.arange(40))
    return pa.table({"date": days, **dict.fromkeys(("open", "high", "low", "close"), close), "volume": close * 1e9})


def lots(book):
    return {instrument.id: instrument.lot_size for instrument in book.instruments}


def changed(value, listed=LISTED, path="instruments"):
    return with_values({"instruments": listed}, {path: value})["instruments"]


@pytest.mark.parametrize("name", ["ACME@file", "ACME"])
def test_correcting_one_instrument_of_the_bars_keeps_the_others(name):
    frames = {symbol: bars(seed) for seed, symbol in enumerate(["ACME", "BOLT", "CALM"])}
    run = quorum.backtest(bars=frames, rule="buy_and_hold", instruments=[{"id": name, "lot_size": 10}])

    assert {name: lot == 10 for name, lot in lots(run.book).items()} == {f"{x}@file": x == "ACME" for x in frames}
    assert set(run.fills["instrument"].to_pylist()) == set(lots(run.book))


def test_the_name_that_a_result_shows_for_a_single_frame_is_accepted():
    run = quorum.backtest(bars=bars(1), rule="buy_and_hold", instruments=[{"id": "bars", "lot_size": 100}])
    (quantity,) = run.fills["quantity"].to_pylist()

    assert quantity % 100 == 0


def test_an_instrument_that_the_bars_lack_is_refused_with_their_names():
    with pytest.raises(BookError, match=r"'ACME' is not among the instruments \(bars\)"):
        quorum.backtest(bars=bars(1), rule="buy_and_hold", instruments=[{"id": "ACME", "lot_size": 100}])


def test_a_sweep_keeps_the_others_and_varies_an_instrument_by_its_name():
    frames = {"ACME": bars(1), "BOLT": bars(2)}
    vary = {"instruments.BOLT.lot_size": [1, 500]}
    swept = quorum.sweep(vary=vary, bars=frames, rule="buy_and_hold", instruments=[{"id": "ACME", "lot_size": 10}])

    assert len(set(swept.results["total_return_pct"].to_pylist())) == 2


@pytest.mark.parametrize("change", ["instruments=[{id: BRK.B, lot_size: 5}]", "instruments.BRK.B.lot_size=5"])
def test_set_corrects_one_instrument(change, tmp_path):
    (file := tmp_path / "book.yaml").write_text(yaml.safe_dump({"name": "b", "instruments": LISTED}))

    assert lots(load_book(file, [change])) == lots(load_book(file)) | {"BRK.B@file": 5}


def test_the_gym_corrects_by_symbol_and_names_what_its_policy_replaces():
    period = {"book": EXAMPLES / "btc.yaml", "end": "2024-01-02"}

    assert list(lots(task_of(**period, instruments=[{"id": "BTC", "lot_size": 1}]).book).values()) == [1]
    with pytest.warns(CaveatWarning, match=r"consensus\.agree is unused"):
        task_of(**period, consensus={"agree": 1})


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ([{"id": "BTC-USD", "lot_size": 2}], [ACME, BERKSHIRE, BITCOIN | {"lot_size": 2}]),
        ([{"id": "BTC"}, {"id": "ACME"}], [BITCOIN, ACME]),
        ([{"id": "NEW@file", "lot_size": 2}], [{"id": "NEW@file", "lot_size": 2}]),
        ([{"id": "SPY@file", "traded": False}], [*LISTED, {"id": "SPY@file", "traded": False}]),
    ],
    ids=["correction", "choice", "replacement", "benchmark"],
)
def test_a_list_corrects_or_chooses(given, expected):
    assert changed(given) == expected


def test_a_member_of_a_pattern_is_corrected_beside_it():
    pattern = {"id": "*/USD@us"}

    assert changed([{"id": "AAPL", "lot_size": 2}], [pattern]) == [pattern, {"id": "AAPL/USD@us", "lot_size": 2}]


def test_a_corrected_setting_is_no_longer_assumed():
    stored = [{"id": "A@file", "assumed": ["lot_size", "calendar"]}]

    assert changed([{"id": "A", "lot_size": 2}], stored)[0]["assumed"] == ["calendar"]


@pytest.mark.parametrize(
    ("other", "reason"),
    [({"id": "NEW@file"}, "unclear whether to keep BRK.B, BTC/USD"), ({"id": "ACME@file"}, "the same instrument")],
)
def test_an_ambiguous_list_is_refused(other, reason):
    with pytest.raises(BookError, match=reason):
        changed([{"id": "ACME", "lot_size": 2}, other])


def test_set_of_a_section_keeps_its_other_settings():
    before = load_book(EXAMPLES / "btc.yaml").risk
    after = load_book(EXAMPLES / "btc.yaml", ["risk={order_pct: 3}"]).risk

    assert (after.order_pct, after.max_position_pct) == (3, before.max_position_pct or -1)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"rule": "sma_cross", "strategy": {"rule": "ema_cross"}}, "would replace `rule`"),
        ({"rule": "sma_cross", "params": {"fast": 5}, "strategy.with.fast": 6}, "is also in `params`"),
    ],
)
def test_a_keyword_that_another_would_override_is_refused(arguments, reason):
    with pytest.raises(BookError, match=reason):
        quorum.backtest(bars=bars(1), **arguments)


@pytest.mark.parametrize("fixed", [{"params": {"fast.period": 5}}, {"risk": {"order_pct": 5}}])
def test_a_sweep_names_a_value_for_what_it_varies_as_unused(fixed):
    sweep = partial(
        quorum.sweep, vary={"fast.period": [2, 3], "risk.order_pct": [10, 20]}, bars=bars(1), rule="ema_cross"
    )
    with pytest.warns(CaveatWarning) as warned:
        swept = sweep(workers=1, **fixed)

    assert sum(" is unused" in str(each.message) for each in warned) == 1
    assert swept.results.to_pylist() == sweep(workers=1).results.to_pylist()


def test_known_at_is_named_as_unused_by_a_call_without_frames_to_date():
    with pytest.warns(CaveatWarning) as warned:
        quorum.backtest(bars=bars(1), known_at="label")

    assert sum("known_at is unused" in str(each.message) for each in warned) == 1
