"""Completes an instrument's definition from what is told about it and from its data. Nothing else guesses."""

import math
import re
from collections.abc import Iterable, Sequence
from decimal import Decimal
from itertools import chain, tee

from msgspec.structs import replace

from quorum.archive.instrument_definition import (
    FACTS,
    NONE,
    Facts,
    InstrumentDefinition,
    assumed,
    read,
    strongest,
    value_of,
)
from quorum.importers.instruments import trading_hours
from quorum.importers.instruments.exchanges import BY_NAME, SEVERAL_CURRENCIES, STOCK_EXCHANGES, stock_rules
from quorum.importers.instruments.futures import AMBIGUOUS, CONTRACTS, root_by_title, root_of
from quorum.importers.instruments.names import METALS, SPOT_COIN, kind_at, listing, of_instrument
from quorum.importers.instruments.sample import DataSample
from quorum.market.calendar import SATURDAY, weekday_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.currencies import DOLLARS, SUBUNITS

FRACTION = "0.0001"
"""The lot of what is not counted in whole units."""
REVERSE_SPLITS = 50
"""A stock that once cost this many times its last price has most likely been adjusted for reverse splits."""
SAME_HOLIDAYS = "the same holidays"
USUAL_LIMIT_PCT = 10
FLOAT32_ERROR = 2e-7
Offsets = Sequence[tuple[int, int]]
"""Some Unix times of daily bars, each with the offset from UTC that the file gives it, in s."""
_TICKERS = {
    r"(60|68)\d{4}": ("XSHG",),
    r"(00|30)\d{4}": ("XSHE", "XKRX"),
    r"\d{6}": ("XKRX", "XSHG", "XBOM"),
    r"\d{4,5}": ("XTKS", "XHKG", "XTAI"),
    r"[A-Z]{4}([3-6]|11)": ("BVMF",),
}
"""Exchanges by the form of their tickers."""


def resolve(
    key: str, told: Facts, sample: DataSample | None = None, symbol: str = "", offsets: Offsets = ()
) -> InstrumentDefinition:
    """Define an instrument. Each step adds only the facts that are still missing.

    Args:
        key: Its id, `SYMBOL@venue`.
        told: What the user has stated and the source has told.
        sample: Its data, if there is any.
        symbol: What the source calls it, if that is not the id's symbol.
        offsets: The offsets that the source writes beside its dates.
    """
    own = listing(key)[0]
    theirs = listing(symbol or key)[0]
    ticker = theirs if root_of(theirs) or theirs.isdigit() else own
    facts = of_instrument(key, told)
    facts |= _kind(facts, ticker, sample)
    kind = facts["kind"].value
    if kind == "future":
        facts = strongest(facts, _contract(facts, root_of(ticker) or ticker))
    if kind in ("stock", "index") and sample and not _is_known(facts, "exchange"):
        facts |= _exchange(facts, ticker, sample, offsets)
    facts = _of_exchange(facts, ticker) | facts
    facts |= _price_limits(facts, sample)
    hours, extra_days = _hours(facts, sample)
    facts = (
        _defaults(facts) | _lot(facts, ticker, sample) | facts | hours | _tick(facts, sample) | _volume(facts, sample)
    )
    lacks_hours = not (value_of(facts, "calendar") or _is_crypto(facts))
    return InstrumentDefinition(
        facts={name: facts[name] for name in FACTS if name in facts},
        told=told | {name: fact for name, fact in facts.items() if name == "exchange" and fact.reason == SAME_HOLIDAYS},
        extra_days=extra_days,
        skips_weekends=lacks_hours and sample is not None and sample.skips_weekends,
        basis=sample.rank if sample else None,
        first_price=float(sample.prices[0]) if sample else 0.0,
    )


def extended(definition: InstrumentDefinition, sample: DataSample) -> InstrumentDefinition | None:
    """Update an instrument's definition for newly imported data, or return None if it must be inferred anew from that.

    Later and coarser bars change the definition only where they contradict it, so earlier results stay the same.
    """
    facts = definition.facts
    calendar = value_of(definition.facts, "calendar")
    if definition.basis is None or sample.rank <= definition.basis:
        return None
    if sample.rank[0] > definition.basis[0]:
        return replace(definition, facts=facts | _unless_ticks_differ(facts, sample))
    extra_days = trading_hours.extra_days(calendar, sample) if calendar else ()
    if extra_days is None or (extra_days and facts["calendar"].origin == "assumed"):
        return None
    if definition.skips_weekends and (weekday_of(sample.days) >= SATURDAY).any():
        return None
    if sample.has_volume and facts["volume"] == _NO_VOLUME["volume"]:
        return None
    days = tuple(sorted({*definition.extra_days, *extra_days}))
    return replace(definition, facts=facts | _tick(facts, sample), extra_days=days)


def _is_known(facts: Facts, name: str) -> bool:
    return name in facts and facts[name].origin != "assumed"


def _is_stated(facts: Facts, name: str) -> bool:
    return name in facts and facts[name].origin == "stated"


def _is_crypto(facts: Facts) -> bool:
    """Return whether it is a coin or a contract on one. Of futures, only these have an expiry from their source."""
    kind = facts["kind"].value
    has_expiry = "expiry" in facts and not _is_stated(facts, "expiry")
    return kind in ("crypto", "perpetual") or has_expiry or value_of(facts, "currency") in DOLLARS - {"USD"}


def _kind(facts: Facts, ticker: str, sample: DataSample | None) -> Facts:
    usual = kind_at(exchange) if _is_known(facts, "exchange") and (exchange := value_of(facts, "exchange")) else ""
    if _is_known(facts, "kind") or ("kind" in facts and usual != "future"):
        return {}
    if usual:
        return SPOT_COIN if usual == "crypto" else {"kind": facts["exchange"].implying(usual)}
    if sample and sample.trades_on_weekends:
        return assumed("it trades on weekends", kind="crypto")
    if contract := CONTRACTS.get(ticker):
        if ticker not in AMBIGUOUS or (sample and _trades_like_future(sample, float(contract.tick_size))):
            return assumed(f"its name and data fit the future on {contract.title}", kind="future")
        return assumed(f"if it is the future on {contract.title}, state kind=future", kind="stock")
    return assumed("nothing shows another", kind="stock")


def _trades_like_future(sample: DataSample, tick: float) -> bool:
    """Return whether prices move in a contract's ticks and not in cents, or at nearly every hour of the day."""
    hours = set((sample.times % NS_PER_DAY // NS_PER_HOUR).tolist())
    return sample.is_on_grid(tick, FLOAT32_ERROR) and (tick > 0.01 or len(hours) > 20)  # noqa: PLR2004


def _contract(facts: Facts, root: str) -> Facts:
    """Return the terms of a future. Those of a coin's future are its exchange's own, whatever its name."""
    if _is_crypto(facts):
        return {}
    contract = CONTRACTS.get(root) or CONTRACTS.get(root_by_title(root))
    if not contract or _is_abroad(facts, contract.exchange):
        return assumed("the contract is unknown", multiplier="1", lot_size="1")
    terms = contract._asdict() | {"lot_size": "1"}
    is_certain = root in CONTRACTS and _is_known(facts, "kind")
    return (read if is_certain else assumed)(f"the future on {terms.pop('title')}", **terms)


def _is_abroad(facts: Facts, exchange: str) -> bool:
    """Return whether an instrument is known to trade in another country than this exchange's. RB is rebar in China."""
    own = BY_NAME.get(value_of(facts, "exchange"))
    return _is_known(facts, "exchange") and (own is None or own.currency != BY_NAME[exchange].currency)


def _exchange(facts: Facts, ticker: str, sample: DataSample, offsets: Offsets) -> Facts:
    """Return the exchange of a stock or an index whose source names none.

    If the data fits exchanges with different currencies equally well, only a calendar is assumed.
    """
    currency = _whole(value_of(facts, "currency"))
    possible = [each.code for each in STOCK_EXCHANGES if currency in ("", _whole(each.currency))]
    reason, hinted = _hint(facts, ticker, offsets)
    hinted, candidates = tee(code for code in hinted if code in possible)
    if code := trading_hours.with_same_holidays(sample, chain(candidates, possible, SEVERAL_CURRENCIES)):
        return assumed(SAME_HOLIDAYS, exchange=code)
    if reason == SAME_HOLIDAYS:  # as an earlier import has found
        return {}
    fitting = trading_hours.best_fitting(sample, hinted)
    if len({BY_NAME[code].currency for code in fitting}) == 1:
        return assumed(reason, exchange=fitting[0])
    if facts["kind"].value == "index" and value_of(facts, "exchange") in possible:
        return {}
    fitting = fitting or trading_hours.best_fitting(sample, possible[:1])
    calendar = trading_hours.calendar_at(fitting[0]) if fitting and "calendar" not in facts else ""
    return assumed("its data does not show it", exchange=NONE) | assumed("no price lies outside it", calendar=calendar)


def _hint(facts: Facts, ticker: str, offsets: Offsets) -> tuple[str, Iterable[str]]:
    """Return the best sign of where an instrument is listed, and the exchanges to which it points."""
    if "exchange" in facts:
        return facts["exchange"].reason, [facts["exchange"].value]
    if "calendar" in facts:
        return "its calendar", [facts["calendar"].value]
    if offsets:
        return "the time zone of its dates", trading_hours.exchanges_at(offsets)
    return "the form of its ticker", next((codes for form, codes in _TICKERS.items() if re.fullmatch(form, ticker)), ())


def _whole(currency: str) -> str:
    return SUBUNITS.get(currency, currency)


def _of_exchange(facts: Facts, ticker: str) -> Facts:
    """Return the calendar, the currency and the rules that follow from where an instrument trades."""
    kind = facts["kind"]
    exchange = BY_NAME.get(value_of(facts, "exchange"))
    if kind.value == "forex":
        return {"calendar": kind.implying("FOREX", "a currency pair")}
    if _is_crypto(facts):
        return read("it never closes", calendar=NONE, time_zone="UTC")
    if exchange is None:
        return {}
    values = {"calendar": trading_hours.calendar_at(exchange.code), "currency": _whole(exchange.currency)}
    if kind.value == "stock":
        values |= {"currency": exchange.currency} | stock_rules(exchange, ticker)
    found = {name: facts["exchange"].implying(value, "its exchange") for name, value in values.items() if value}
    if kind.value == "stock" and exchange.code in SEVERAL_CURRENCIES:
        found |= assumed("most listings at its exchange", currency=exchange.currency)
    return found


def _price_limits(facts: Facts, sample: DataSample | None) -> Facts:
    """Leave out the narrow limits that only some stocks have, unless the data would show a whole day at one price.

    In closes and intraday prices, an ordinary move of that size would pass for a lock.
    """
    shows_days = sample is not None and sample.interval_ns >= NS_PER_DAY and sample.has_range.any()
    if shows_days or "price_limits_pct" not in facts or _is_stated(facts, "price_limits_pct"):
        return {}
    fact = facts["price_limits_pct"]
    wide = [each for each in fact.value.split(",") if float(each) >= USUAL_LIMIT_PCT]
    return {"price_limits_pct": fact.implying(",".join(wide) or NONE)}


def _hours(facts: Facts, sample: DataSample | None) -> tuple[Facts, tuple[str, ...]]:
    """Return the time zone and the dates that the calendar lacks. A calendar that would hide prices is taken back."""
    calendar = value_of(facts, "calendar")
    if not calendar:
        return {}, ()
    found = {"time_zone": facts["calendar"].implying(trading_hours.zone_in(calendar), f"that of {calendar}")}
    extra_days = trading_hours.extra_days(calendar, sample) if sample else ()
    if extra_days is None and not _is_stated(facts, "calendar"):
        found |= assumed(f"it also trades outside the sessions of {calendar}", calendar=NONE)
    return found | (_unless_ticks_differ(facts, sample) if sample else {}), extra_days or ()


def _unless_ticks_differ(facts: Facts, sample: DataSample) -> Facts:
    """Take back a calendar that was assumed from the dates of bars, if most ticks lie outside its sessions."""
    calendar = value_of(facts, "calendar")
    if not (calendar and len(sample.tick_times)) or _is_known(facts, "calendar"):
        return {}
    is_wrong = 2 * trading_hours.share_outside(calendar, sample.tick_times, 0) > 1
    return assumed(f"most of its ticks lie outside the sessions of {calendar}", calendar=NONE) if is_wrong else {}


def _defaults(facts: Facts) -> Facts:
    return (
        assumed("orders can fill whenever it has a price", calendar=NONE)
        | assumed("its prices count in the book's", currency=NONE)
        | assumed("prices are not rounded", tick_size=NONE)
        | {"multiplier": facts["kind"].implying("1", "one unit of what is priced")}
    )


def _lot(facts: Facts, ticker: str, sample: DataSample | None) -> Facts:
    """Return the lot by the kind of instrument. It does not depend on the level of prices, which has no fixed unit."""
    kind = facts["kind"].value
    if kind == "stock" and sample and sample.fall > REVERSE_SPLITS:
        lot = Decimal(1).scaleb(-min(12, math.ceil(math.log10(sample.fall))))
        return assumed("its early prices seem multiplied by reverse splits", lot_size=f"{lot:f}")
    if kind == "stock" and (_is_known(facts, "kind") or (sample and sample.has_whole_sizes)):
        return assumed("whole shares", lot_size="1")
    if kind == "forex" and ticker[:3] not in METALS:
        return assumed("whole units", lot_size="1")
    return assumed("fractions can be traded", lot_size=FRACTION)


def _tick(facts: Facts, sample: DataSample | None) -> Facts:
    """Take back a source's tick if the prices are not on it, because every fill would be rounded against the book.

    They may be adjusted, from a time of finer ticks, or 32-bit floats such as Yahoo's 60.290001.
    """
    tick = value_of(facts, "tick_size")
    if tick and sample and not _is_stated(facts, "tick_size") and not sample.is_on_grid(float(tick)):
        return assumed(f"its prices are no exact multiples of today's {tick}", tick_size=NONE)
    return {}


_NO_VOLUME = read("the data has none", volume=NONE)


def _volume(facts: Facts, sample: DataSample | None) -> Facts:
    kind = facts["kind"]
    if sample and not sample.has_volume and not _is_stated(facts, "volume"):
        return _NO_VOLUME
    if "volume" in facts:
        return {}
    if kind.value == "index":
        return {"volume": kind.implying(NONE, "an index has none of its own")}
    if kind.value == "forex":
        return assumed("no vendor sees the whole market", volume="ticks")
    if kind.value == "crypto" and value_of(facts, "prices") == "unadjusted":
        return assumed("a coin with an adjusted close is Yahoo's, which counts money", volume="notional")
    return assumed("shares, coins or contracts", volume="units")
