"""Reads what `freqtrade backtesting` exports: a zip, the JSON file in it, or the latest result in a folder."""

from __future__ import annotations

import json
import zlib
from itertools import accumulate
from math import fsum
from pathlib import Path
from typing import Annotated
from zipfile import BadZipFile, ZipFile

import msgspec

from quorum.connectors.files.size_limits import unzipped
from quorum.display.formats import price
from quorum.research.imported.trades import Backtest, Trade, average_price, finite, time_ns
from quorum.schemas.errors import ArchiveError

LATEST = ".last_result.json"
MAX_UNPACKED_BYTES = 2**30
_Positive = Annotated[float, msgspec.Meta(gt=0)]


class _Order(msgspec.Struct):
    amount: _Positive
    safe_price: _Positive
    ft_is_entry: bool


class _Trade(msgspec.Struct):
    pair: str
    open_date: str
    close_date: str
    amount: _Positive
    open_rate: _Positive
    close_rate: _Positive
    fee_open: float
    fee_close: float
    profit_abs: float
    exit_reason: str
    is_short: bool = False
    orders: list[_Order] | None = None

    @property
    def was_left_open(self) -> bool:
        return self.exit_reason == "force_exit"


class _Strategy(msgspec.Struct):
    trades: list[_Trade]
    stake_currency: str
    backtest_start: str
    backtest_end: str


class _Result(msgspec.Struct):
    strategy: dict[str, _Strategy]


class _Latest(msgspec.Struct):
    latest_backtest: str


def read_freqtrade(path: Path, strategy: str = "") -> Backtest:
    """Return the trades of one strategy. Raises ArchiveError if the file is no result, or the strategy is unclear."""
    try:
        # Python's parser, because freqtrade may write NaN and Infinity among its statistics.
        found = msgspec.convert(json.loads(_contents(path)), _Result).strategy
        result = found.get(strategy or (next(iter(found)) if len(found) == 1 else ""))
        if result is None:
            raise ArchiveError(f"{path}: has results of {', '.join(found) or 'nothing'}; name one with --strategy")
        trades, span = list(map(_trade, result.trades)), (time_ns(result.backtest_start), time_ns(result.backtest_end))
    except (ValueError, RuntimeError, msgspec.DecodeError, BadZipFile, zlib.error) as error:
        raise ArchiveError(
            f"{path}: is not a backtest result of freqtrade ({error}); name a file from user_data/backtest_results"
        ) from None
    forced = [each.profit_abs for each in result.trades if each.was_left_open]
    caveat = (
        f"freqtrade closes open trades at the end, so its own total includes {price(fsum(forced))}"
        f" {result.stake_currency} more. Here they count as open, as in Quorum."
    )
    return Backtest("freqtrade", result.stake_currency, trades, [caveat] if forced else [], span)


def _contents(path: Path) -> bytes:
    if path.is_dir():
        if not (path / LATEST).is_file():
            raise ValueError(f"the folder has no {LATEST}")
        path /= Path(msgspec.json.decode((path / LATEST).read_bytes(), type=_Latest).latest_backtest).name
    if path.suffix != ".zip":
        return path.read_bytes()
    with ZipFile(path) as archive:
        # The zip may have been renamed. The names of the other JSON files extend the result's.
        name = min((name for name in archive.namelist() if name.endswith(".json")), key=len, default="")
        if not name or archive.getinfo(name).file_size > MAX_UNPACKED_BYTES:
            raise ValueError("it has no JSON file of at most 1 GiB")
        return unzipped(archive, name, path)


def _trade(trade: _Trade) -> Trade:
    """Convert a trade. After an add or a partial exit, its own amount and rates describe only the last part."""
    orders = trade.orders or []
    entries = [(o.amount, o.safe_price) for o in orders if o.ft_is_entry] or [(trade.amount, trade.open_rate)]
    exits = [(o.amount, o.safe_price) for o in orders if not o.ft_is_entry] or [(trade.amount, trade.close_rate)]
    legs = (entries, trade.fee_open), (exits, trade.fee_close)
    return Trade(
        instrument=trade.pair,
        side="short" if trade.is_short else "long",
        opened_at=time_ns(trade.open_date),
        closed_at=None if trade.was_left_open else time_ns(trade.close_date),
        quantity=max(accumulate(o.amount if o.ft_is_entry else -o.amount for o in orders), default=trade.amount),
        entry_price=average_price(entries),
        exit_price=None if trade.was_left_open else average_price(exits),
        fees=finite(fsum(amount * rate * fee for fills, fee in legs for amount, rate in fills)),
        net=finite(trade.profit_abs),
    )
