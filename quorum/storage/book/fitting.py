"""Derives a new book's settings from its archive: bar length, lot sizes, currency, voters."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from quorum.connectors.store.protocol import S3_PREFIX
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, base_of, by_text_key
from quorum.schemas.currencies import currency_of
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.fields import MAX_INSTRUMENTS

if TYPE_CHECKING:
    from quorum.archive.inspection.inventory import Inventory, Market

MAX_NAMED = 8
"""Maximum number of instruments listed in an error message."""
HOUR_S, DAY_S = 3_600, 86_400
FLASH_SIGMAS = 25
"""Flash-move limit in standard deviations of a bar: 25 % for daily bars of a large stock.

One-minute bars exceed it every other day; see `_flash_move_pct`."""
MAX_LOT_VALUE = Decimal(1000)
"""Highest plausible value of a lot: a twentieth of a new book's largest order.

If one step of the volumes costs more, the volumes don't reveal the lot size."""
MAX_GUESSED_LOT_VALUE = Decimal(10)
"""Maximum value of a lot if the data reveals no lot size: the smallest order."""


class Traded(NamedTuple):
    """An instrument of a new book."""

    id: str
    lot_size: Decimal = Decimal("0.0001")
    tick_size: Decimal | None = None
    """Never derived from prices: a guess would move the fills."""
    shortable: bool = False
    """Whether to short it even if it is spot."""
    calendar: str = ""


class Fitted(NamedTuple):
    """Settings of a new book that depend on its data; the defaults suit one-minute bars with texts."""

    instruments: tuple[Traded, ...]
    bar_s: int = 60
    periods_per_year: int = 365
    flash_move_pct: float = 2.0
    has_volume: bool = True
    """Without volume, fills cannot be limited to a share of it."""
    has_texts: bool = True
    text_keys: tuple[str, ...] | None = None
    """Keys of the texts to follow; None follows the instruments' own symbols."""
    periods: tuple[int, int] | None = None
    """Replaces the `averages` that suit the bar length."""
    crash_move_pct: float | None = None
    """Replaces the recommended `text.crash_move_pct`."""

    @property
    def averages(self) -> tuple[int, int]:
        """Periods of the fast and the slow moving average, in bars."""
        return self.periods or ((60, 240) if self.bar_s < HOUR_S else (24, 96) if self.bar_s < DAY_S else (10, 50))

    @property
    def keys(self) -> tuple[str, ...]:
        """Keys of the texts to use; empty uses all."""
        symbols = tuple(dict.fromkeys(base_of(each.id) for each in self.instruments))
        return symbols if self.text_keys is None else self.text_keys

    @property
    def currency(self) -> str:
        """The quote currency that all instrument names share, or USD if there is none."""
        quoted = {currency_of(each.id) for each in self.instruments} - {""}
        return quoted.pop() if len(quoted) == 1 else "USD"


def fitted_to(archive: str, instruments: Sequence[str]) -> Fitted:
    """Fit a book to an archive's instruments: those given, or all.

    Raises BookError or ArchiveError if the archive lacks one, or if one book cannot trade them together.
    """
    for instrument in instruments:
        if not re.fullmatch(r"[^\s@]+@[^\s@]+", instrument):
            raise BookError(f"--instrument {instrument!r} must have the form SYMBOL@venue, such as BTC/USDT@binance")
    if not archive:
        if not instruments:
            raise BookError("a book without an archive needs --instrument SYMBOL@venue, such as BTC/USDT@binance")
        return Fitted(tuple(map(Traded, instruments)), has_texts=False)
    if not archive.startswith(S3_PREFIX) and not Path(archive).is_dir():
        raise ArchiveError(
            f"{archive}: no such archive; create it with `quorum import`, choose another with --archive, or use"
            " --archive '' for a book without one"
        )
    from quorum.archive.inspection.inventory import take_inventory
    from quorum.connectors.store.opening import open_store

    return fit(take_inventory(open_store(archive)), instruments, archive)


def fit(inventory: Inventory, requested: Sequence[str], where: str) -> Fitted:
    """Fit a book to an archive's inventory. Raises BookError if it has no such instruments, or too many."""
    held = inventory.markets
    if not held:
        raise BookError(f"{where}: contains no market data; import some with `quorum import bars`")
    for key in requested:
        if key not in held:
            more = f" and {len(held) - MAX_NAMED:,} more" if len(held) > MAX_NAMED else ""
            available = ", ".join(list(held)[:MAX_NAMED])
            raise BookError(f"--instrument {key}: {where} has no data for it; it contains {available}{more}")
    markets = [held[key] for key in requested or held]
    if len(markets) > MAX_INSTRUMENTS:
        raise BookError(
            f"{where}: contains {len(markets):,} instruments, but a book trades at most {MAX_INSTRUMENTS:,}; choose"
            " with --instrument"
        )
    from quorum.storage.book.exchange_detection import exchange_of

    has_texts = bool(inventory.text_keys)
    return Fitted(
        instruments=tuple(Traded(market.key, _lot_of(market), calendar=exchange_of(market)) for market in markets),
        bar_s=round(_bar_ns(markets, where) / NS_PER_S),
        periods_per_year=365 if any(market.is_always_open for market in markets) else 252,
        flash_move_pct=float(f"{max(map(_flash_move_pct, markets)):.2g}") or 2.0,
        has_volume=all(market.has_volume for market in markets),
        has_texts=has_texts,
        text_keys=_text_keys_of(inventory.text_keys, markets) if has_texts else None,
    )


def _bar_ns(markets: Sequence[Market], where: str) -> int:
    """Return the length of the bars, in ns. Raises BookError if it differs between instruments."""
    first = {market.interval_ns: market.key for market in reversed(markets) if market.interval_ns}
    if len(first) > 1:
        lengths = " and ".join(f"{key} of {length_ns / NS_PER_S:g} s" for length_ns, key in sorted(first.items()))
        raise BookError(f"{where}: contains bars of {lengths}, but a book has one bar length; choose with --instrument")
    return next(iter(first), NS_PER_MIN)


def _flash_move_pct(market: Market) -> float:
    """Return a bar's move, in %, that is exceeded at most a handful of times a year; 0 without bars."""
    return max(FLASH_SIGMAS * market.sigma_pct, market.rare_move_pct)


def _lot_of(market: Market) -> Decimal:
    """Return the lot size seen in the data, or one worth a small order if there is none or it costs too much."""
    price = Decimal(market.highest_price)
    if market.lot_size is not None and market.lot_size * price <= MAX_LOT_VALUE:
        return market.lot_size
    return min(Decimal(1), Decimal(1).scaleb(math.floor((MAX_GUESSED_LOT_VALUE / price).log10())))


def _text_keys_of(keys: Sequence[str], markets: Sequence[Market]) -> tuple[str, ...]:
    """Return the text keys that name an instrument; if none does, return (), which takes all texts."""
    names = set(by_text_key(market.key for market in markets))
    return tuple(key for key in keys if key in names)
