"""The settings of one instrument of a book. docs/fills.md explains those of perpetuals and futures."""

import re
from bisect import bisect_right
from collections.abc import Container
from decimal import Decimal
from functools import lru_cache
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, base_of
from quorum.schemas.book.settings import Amount, Minutes, Names, Section, Step, within
from quorum.schemas.currencies import currency_of, money_of
from quorum.schemas.fields import MAX_INSTRUMENTS
from quorum.schemas.press_names import press_names
from quorum.schemas.zones import day_of, unix_time

ERA_S = 1 << 34
"""Later than any time, in s."""
_SPAN = re.compile(r"((?:1[89]|20)\d\d-\d\d-\d\d)/((?:1[89]|20)\d\d-\d\d-\d\d)?")


class Instrument(Section, frozen=True, kw_only=True):
    """An instrument of the book, with its contract details and trading rules."""

    id: Annotated[str, Meta(min_length=1, max_length=100)]
    """The instrument as `SYMBOL@venue`, spelled as in the archive or the feed. `*` is a wildcard: `*@binance` stands
    for every Binance instrument in the archive."""
    name: Annotated[str, Meta(max_length=100)] = ""
    """The instrument's common name, such as `NVIDIA Corp`. Questions to voters show this name, and prefer news that
    mentions it."""
    aliases: Annotated[tuple[Annotated[str, Meta(min_length=1, max_length=100)], ...], Meta(max_length=20)] | None = (
        None
    )
    """Other names that headlines use for it, such as `[Google]` for Alphabet. News is searched by these names too. With
    null, Quorum works them out from the ticker and the name."""
    member: Names = ()
    """Periods in which the instrument belongs to the tradable universe, such as an index. Each period is `JOINED/LEFT`
    in UTC dates, with an exclusive end that may be left open: `[1998-01-12/2008-09-17, 2015-01-02/]`. If empty, the
    instrument always belongs to it."""
    currency: Annotated[str, Meta(pattern=r"^([A-Z]{3,5})?$(?!\n)", description="a code such as USD")] = ""
    """Currency of the instrument's prices and fees. If empty, it is the quote currency in the id (JPY for `USD/JPY`),
    or else the book's currency."""
    traded: bool = True
    """Whether the book may trade the instrument. With false, the book only reads its prices, for example to convert a
    currency."""
    lot_size: Step = Decimal("0.0001")
    """Step of order quantities, in units of the instrument. With 1, only whole shares or contracts are traded."""
    tick_size: Step | None = None
    """Price step, in the quote currency. Order prices and simulated fills are rounded to it, and null turns rounding
    off. For real money, set the venue's tick size. Leave it null for prices that are adjusted for splits or
    dividends."""
    tick_size_before: dict[str, Step] = {}
    """Tick sizes that applied in the past. For example, `{"2001-01-29": 0.0625}` means that the tick was 0.0625 before
    29 January 2001 (UTC)."""
    min_notional: Amount = Decimal(0)
    """Minimum notional of an order, in the quote currency. For real money, set the venue's minimum."""
    multiplier: Annotated[Decimal, within(1e-9, 1e9)] = Decimal(1)
    """Contract multiplier: the notional is quantity times price times this number. It is 1 for most spot instruments,
    0.01 for a stock that is quoted in pence, and 50 for the ES future."""
    volume: Literal["units", "notional", "ticks", "none"] = "units"
    """What the volumes in the instrument's data measure. `units` are shares or contracts, `notional` is money, `ticks`
    is a count of price changes, and `none` means that there is no volume. Only `units` and `notional` can limit the
    size of a simulated fill."""
    prices: Literal["", "raw", "unadjusted", "adjusted"] = ""
    """What the prices in the instrument's archive include. `adjusted` prices include all splits and dividends, so a
    backtest applies none and takes no fall for a split. `raw` prices are as they were traded. `unadjusted` prices come
    with their own dividends, as Yahoo's do. If empty, the data must show it."""
    price_limits_pct: tuple[Annotated[float, within(0.1, 100)], ...] = ()
    """The daily price limits that the exchange may apply, in percent of the previous close: `[5, 10]` in Shanghai.
    Nothing is bought while the price is locked at the upper limit, or sold while it is locked at the lower one."""
    same_day_sale: bool = True
    """Allow selling shares on the day they were bought. Set it to false for Chinese A shares (T+1)."""
    shortable: bool = True
    """Allow short positions. With false, the book is long or flat."""
    calendar: Annotated[str, Meta(max_length=40)] = ""
    """The instrument's trading calendar: a code such as `XNYS`, `FOREX` or `24/7`, or a name from `calendars`. If
    empty, the market counts as always open."""
    weekends: bool = True
    """Whether an instrument without a calendar has daily bars on weekends. With false, a strategy knows at Friday's
    close that the week is over, and a month that ends on the weekend too."""
    closing: bool = False
    """Close the position and open nothing new, so that the instrument can be removed from the book."""
    kind: Literal["spot", "perpetual", "future"] = "spot"
    """Whether the instrument is spot, a perpetual or a future. A ccxt symbol sets the default: `BTC/USDT:USDT` is a
    perpetual. Only linear contracts, which settle in the quote currency, are supported."""
    leverage: Annotated[int, within(1, 200)] = 1
    """Leverage of a perpetual or future, which sets its initial margin. With 10, the margin is a tenth of the notional.
    Leverage does not make trades larger: their size comes from the section `risk`."""
    margin_mode: Literal["cross", "isolated"] = "cross"
    """What serves as collateral for a perpetual or future. With `cross`, the position can lose the whole account before
    it is liquidated. With `isolated`, it can lose only its own initial margin."""
    maintenance_margin_pct: Annotated[float, within(0.01, 50)] = 0.5
    """Margin below which a position is liquidated, in percent of its notional. For spot, the margin is the account's
    equity, which matters only with a short position or a loan."""
    expiry: Annotated[
        str,
        Meta(
            pattern=r"^(20\d\d-\d\d-\d\dT([01]\d|2[0-3])(:[0-5]\d){2}Z)?$",
            description="a time such as 2024-03-15T13:30:00Z",
        ),
    ] = ""
    """When a future stops trading, in UTC, such as `2024-03-15T13:30:00Z`. If empty, the future is a continuous series
    that never expires."""
    close_before_expiry_min: Minutes = 1440
    """How long before a future's expiry the book closes its position and stops entering, in minutes."""
    roll_to: Annotated[str, Meta(max_length=100)] = ""
    """Id of the next futures contract, into which the position is rolled before expiry. The book must list that
    contract, and does not trade it before the roll. If empty, the position is only closed."""
    assumed: tuple[Annotated[str, Meta(pattern=r"^[a-z_]{1,40}$(?!\n)", description="a setting's name")], ...] = ()
    """Names of the instrument's settings that Quorum had to assume, because the data did not state them. Quorum fills
    in this list, and a run shows it beside the result. If you write the list yourself, the instrument takes no settings
    from its definition in the archive."""

    @property
    def quoted_in(self) -> str:
        """The currency of its prices; empty if neither `currency` nor the id names one."""
        return money_of(self.currency or currency_of(self.id))

    @property
    def press_names(self) -> tuple[str, ...]:
        """The names that headlines use for it: its `name`, and its `aliases`."""
        return press_names(base_of(self.id), self.name, self.aliases)

    @property
    def has_volume(self) -> bool:
        """Whether the volumes in this instrument's data are real amounts, in units or notional, that could be
        traded.
        """
        return self.volume in ("units", "notional")

    @property
    def kept_flat(self) -> str:
        """The reason why the book may hold no position in this instrument; empty if it may hold one."""
        if self.closing:
            return "the instrument is closing"
        return "" if self.traded else "the instrument is not traded"

    @property
    def expires_at(self) -> int:
        """The contract's expiry, in ns since 1970; 0 if `expiry` is not set or is not a valid time."""
        return (unix_time(self.expiry) or 0) * NS_PER_S if self.expiry else 0

    @property
    def closes_at(self) -> int:
        """When the book closes or rolls a future, ahead of its expiry, in ns; 0 if there is no expiry."""
        return self.expires_at - self.close_before_expiry_min * NS_PER_MIN if self.expiry else 0

    def at(self, now: int) -> Instrument:
        """Return the instrument with the tick size that applied at `now`, in ns."""
        for date in sorted(self.tick_size_before) if self.tick_size_before else ():
            if now < day_of(date) * NS_PER_DAY:
                return replace(self, tick_size=self.tick_size_before[date])
        return self

    @property
    def member_times(self) -> tuple[int, ...]:
        """The Unix times, in seconds, at which the instrument joins and leaves the universe: (join, leave,
        join, ...).
        """
        return times_of(self.member) or (0, ERA_S - 1)

    def is_member(self, now: int) -> bool:
        """Return whether the instrument belongs to the book's universe at `now`, in ns."""
        return bisect_right(self.member_times, now // NS_PER_S) % 2 == 1

    def is_among(self, names: Container[str]) -> bool:
        """Return whether `names` has the instrument's id, or its symbol without the venue."""
        return self.id in names or self.id.partition("@")[0] in names


@lru_cache(MAX_INSTRUMENTS)
def times_of(spans: tuple[str, ...]) -> tuple[int, ...]:
    """Convert date ranges such as `2020-01-01/2021-06-30` to Unix times in seconds: (start, end, start, ...).

    A range without an end date ends in the far future. Return an empty tuple if any range is invalid, or if the ranges
    overlap or are out of order.
    """
    times: list[int] = []
    for found in map(_SPAN.fullmatch, spans):
        start, end = (unix_time(date) if date else ERA_S - 1 for date in found.groups()) if found else (None, None)
        if start is None or end is None or end <= start or (times and start < times[-1]):
            return ()
        times += start, end
    return tuple(max(0, each) for each in times)


def implied_by(instrument: str) -> dict[str, str]:
    """Return the settings that a ccxt symbol implies: `BTC/USDT:USDT` is a perpetual, `BTC/USDT:USDT-240329` a future.

    The symbol has no time of day. Binance, OKX, Bybit and Deribit deliver at 08:00 UTC.
    """
    found = re.fullmatch(r"[^/]+/\w+:\w+(?:-(\d\d)(\d\d)(\d\d))?", instrument.partition("@")[0])
    if found is None:
        return {}
    if found[1] is None:
        return {"kind": "perpetual"}
    return {"kind": "future", "expiry": f"20{found[1]}-{found[2]}-{found[3]}T08:00:00Z"}
