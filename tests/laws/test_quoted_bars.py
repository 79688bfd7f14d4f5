"""Bars with a bid and an ask fill at them, whichever way they come in, and however many of them a backtest skips."""

from dataclasses import replace
from datetime import timedelta
from itertools import pairwise
from math import inf
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest
from msgspec.structs import replace as replace_struct

import quorum
from quorum.archive.reader.archive import open_archive
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.manifests import ManifestChain
from quorum.market.frame import EventFrame, Frame
from quorum.research.run import Run
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import StoppedError
from tests.support.lake.lakes import kafka_record
from tests.support.lake.reference import records_of
from tests.support.laws.drawn import FEATURES, Market, book_of, market_of, outcome_of, write_archive
from tests.support.system.bugs import Bug, planted
from tests.support.tiers import sized

pytestmark = pytest.mark.filterwarnings("ignore::quorum.research.backtest.CaveatWarning")

HOUR = timedelta(hours=1)
PRICES = ("open", "high", "low", "close")
BUGS = {
    "midpoints-are-watched": Bug("", 0, "replay.exchange.matching", "margin = 1.01 * half_spread", "margin = 0.0"),
    "sales-get-the-midpoint": Bug("", 0, "replay.exchange.quoted_bars", "if buys else -0.5", "if buys else 0.0"),
}


def quoted(market: Market) -> Market:
    """Return a market whose bars are bids, with asks that are up to 1 % higher, by another amount at each price."""
    random = Random(market.seed)
    tables = {}
    for name, bars in market.bars.items():
        rows = []
        for bar in bars.to_pylist():
            bids = {price: bar.pop(price) for price in PRICES}
            asks = {price: round(bid * random.uniform(1.001, 1.01), 2) for price, bid in bids.items()}
            asks |= {"high": max(asks.values()), "low": min(asks.values())}
            rows.append(bar | {f"bid_{p}": bids[p] for p in PRICES} | {f"ask_{p}": asks[p] for p in PRICES})
        tables[name] = pa.Table.from_pylist(rows)
    return replace(market, bars=tables)


def check_sides(seed: int, folder: Path) -> None:
    """Check each market order and each stop of a book without other costs against the bars of its side."""
    market = quoted(market_of(seed, is_daily=False, instruments=1, has_texts=False))
    book = book_of(market, without=FEATURES)
    book["strategy"] = {"rule": "sma_reversal"}
    book["exits"] = {"stop_pct": 2}
    book["venue"] = {"taker_bps": 0, "slippage_bps": 0, "spread_bps": 50}
    run = quorum.backtest(book, archive=write_archive(market, folder / "archive"), report=False)

    (bars,) = (table.to_pylist() for table in market.bars.values())
    kinds = {order["order_id"]: order["order_type"] for order in run.orders.to_arrow().to_pylist()}
    fills = run.fills.to_arrow().to_pylist()
    assert {kinds[fill["order_id"]] for fill in fills} == {"market", "stop"}
    for entry, fill in pairwise(fills):
        side, sign, extreme = ("ask", 1, "high") if fill["action"] == "BUY" else ("bid", -1, "low")
        assert fill["fee"] == 0
        if kinds[fill["order_id"]] == "market":
            assert fill["price"] == [bar for bar in bars if bar["time"] <= fill["timestamp"]][-1][f"{side}_open"]
            continue

        # A sale's prices are negated, so that higher is worse on both sides.
        trigger = sign * entry["price"] * (1 + sign * 0.02)
        active = (bar for bar in bars if bar["time"] + HOUR > entry["timestamp"])
        first = next(bar for bar in active if sign * bar[f"{side}_{extreme}"] >= trigger)
        assert first["time"] <= fill["timestamp"] <= first["time"] + HOUR
        assert sign * fill["price"] == pytest.approx(max(trigger, sign * first[f"{side}_open"]), rel=1e-6)


@pytest.mark.parametrize("seed", range(sized(1, nightly=40)))
def test_purchases_meet_the_asks_and_sales_the_bids(seed: int, tmp_path: Path) -> None:
    check_sides(seed, tmp_path)


def check_skipping(seed: int, folder: Path) -> None:
    market = quoted(market_of(seed))
    book = book_of(market, having=["stops", "targets"])
    archive = write_archive(market, folder / "archive")
    skipping = outcome_of(quorum.backtest(book, archive=archive, report=False))
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr("quorum.replay.exchange.simulated.widened", lambda *_: (inf, inf, -inf, -inf))
        assert outcome_of(quorum.backtest(book, archive=archive, report=False)) == skipping


@pytest.mark.parametrize("seed", range(sized(2, nightly=150)))
def test_skipping_quoted_bars_changes_nothing(seed: int, tmp_path: Path) -> None:
    check_skipping(seed, tmp_path)


@pytest.mark.unaudited
@pytest.mark.parametrize(
    ("bug", "check"), [("midpoints-are-watched", check_skipping), ("sales-get-the-midpoint", check_sides)]
)
def test_the_law_catches_a_planted_bug(bug: str, check: Any, tmp_path: Path) -> None:
    def check_some() -> None:
        for seed in range(8):  # not every book has an order that only a bid or an ask reaches
            check(seed, tmp_path / str(seed))

    with planted(bug, BUGS), pytest.raises((AssertionError, StoppedError)):
        check_some()


@pytest.mark.parametrize("is_daily", [True, False])
def test_a_file_a_frame_a_lake_and_a_feed_have_the_same_spreads(is_daily: bool, tmp_path: Path) -> None:
    market = quoted(market_of(3, is_daily=is_daily, instruments=1, has_texts=False, has_series=False))
    book = book_of(market, having=["stops"], without=["voters", "period"])
    (bars,) = market.bars.values()

    # The file is imported again after it has grown, beside one without spreads.
    archive = write_archive(replace(market, bars=dict.fromkeys(market.bars, bars[:100])), tmp_path / "archive")
    others = market_of(3, is_daily=is_daily, instruments=2, has_texts=False, has_series=False)
    write_archive(replace(others, bars=others.bars | dict.fromkeys(market.bars, bars[90:])), archive)
    from_file = quorum.backtest(book, archive=archive, report=False)
    assert outcome_of(from_file).fills
    from_frame = quorum.backtest(book, {market.ids[0]: bars}, report=False)
    assert outcome_of(from_frame).fills == outcome_of(from_file).fills

    frame = stored_frame(from_file, archive)
    assert frame.spreads is not None
    assert frame.spreads.all()
    events = [decode(encode(frame.event(row, "", 0))) for row in range(len(frame))]
    assert EventFrame(events, frame.instruments).spreads.tolist() == frame.spreads.tolist()

    lake = FolderStore(tmp_path / "lake")
    records = [kafka_record(offset, event) for offset, event in enumerate(events)]
    assert list(records_of(lake, ManifestChain(lake, "bars", 0).commit(0, len(records), records))) == records
    assert stored_frame(from_file, tmp_path / "lake").spreads.tolist() == frame.spreads.tolist()


def test_a_bid_and_an_ask_beside_plain_prices_stand_for_the_whole_bar(tmp_path: Path) -> None:
    market = market_of(3, is_daily=True, instruments=1, has_texts=False, has_series=False)
    ((name, bars),) = market.bars.items()
    closes = bars["close"].to_pylist()
    bars = bars.append_column("bid", pa.array([None, *(close - 0.25 for close in closes[1:])]))
    bars = bars.append_column("ask", pa.array([close + 0.25 for close in closes]))
    archive = write_archive(replace(market, bars={name: bars}), tmp_path / "archive")

    frame = stored_frame(quorum.backtest(book_of(market, without=FEATURES), archive=archive, report=False), archive)
    assert frame.values[:, 3].tolist() == closes
    assert frame.spreads_of(0) == ()
    assert frame.spreads[1:] == pytest.approx(0.5)


def test_the_frictions_count_a_stated_spread_as_slippage(tmp_path: Path) -> None:
    market = quoted(market_of(0, is_daily=False, instruments=1, has_texts=False))
    book = book_of(market, without=FEATURES) | {"venue": {"taker_bps": 0, "slippage_bps": 0}}
    book["strategy"] = {"rule": "sma_reversal"}
    run = quorum.backtest(book, archive=write_archive(market, tmp_path / "archive"), report=False)
    changes = {row["step"]: row["change"] for row in run.frictions().to_arrow().to_pylist()}
    traded = sum(fill["quantity"] * fill["price"] for fill in run.fills.to_arrow().to_pylist())
    assert 0.001 / 2 < -changes["slippage"] / traded < 0.01 / 2


def stored_frame(run: Run, place: Path) -> Frame:
    """Return the bars of a run's instruments as they are stored, whatever its calendars."""
    instruments = tuple(replace_struct(instrument, calendar="") for instrument in run.book.instruments)
    source = open_archive(place, replace_struct(run.book, instruments=instruments))
    return Frame.joined(source.frames(), source.instruments)
