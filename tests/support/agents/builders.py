"""Builders for books, market data and other events. Times are in minutes after T0 unless stated otherwise."""

from collections.abc import Sequence
from typing import Any

from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event, market_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.control import (
    BacklogFound,
    BookPaused,
    BookResumed,
    ClockTicked,
    KillSwitchPulled,
    RulesChanged,
    TradeConfirmed,
    TradeDeclined,
)
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from tests.support.pinned import pinned
from tests.support.settings.idle import dropping_idle

T0 = 1_704_067_200 * NS_PER_S
"""2024-01-01, midnight UTC."""
BTC = "BTC/USDT@x"
ETH = "ETH/USDT@x"
TRADING_RULES: dict[str, Any] = {"lot_size": "0.001", "tick_size": "0.01", "min_notional": "1"}


def at(minutes: float) -> int:
    """Return the time in ns that is `minutes` after T0."""
    return T0 + round(minutes * NS_PER_MIN)


def minutes_of(ns: int) -> float:
    """Convert a time in ns to minutes after T0."""
    return (ns - T0) / NS_PER_MIN


def make_book(
    instruments: Sequence[str | dict[str, Any]] = (BTC,), models: int = 3, may_idle: Sequence[str] = (), **sections: Any
) -> Book:
    """Parse a book with short indicators and `models` voting models; `sections` change its other settings.

    The settings in `may_idle` are dropped if nothing in the book reads them.
    """
    names = [f"m{i}" for i in range(models)]
    settings: dict[str, Any] = {
        "name": "book",
        "instruments": [{**TRADING_RULES, **({"id": i} if isinstance(i, str) else i)} for i in instruments],
        "features": {"ema_fast": 2, "ema_slow": 4, "rsi": 3, "atr": 3},
        "analysts": {"models": names},
        "models": {name: {"kind": "trend"} for name in names},
        "consensus": {"agree": min(2, models) or 1},
        "strategy": {"mode": "consensus" if models else "advisory", "rule": "none"},
    }
    for name, section in sections.items():
        mergeable = isinstance(section, dict) and isinstance(settings.get(name), dict)
        settings[name] = {**settings[name], **section} if mergeable else section
    return parse_book(dropping_idle(pinned(settings), "risk.order_pct", *may_idle))


def target_book(instruments: Sequence[str | dict[str, Any]] = (BTC,), models: int = 0, **sections: Any) -> Book:
    """Like `make_book`, for a book that trades the targets which a test states."""
    strategy = {"mode": "advisory", "rule": "external", **sections.pop("strategy", {})}
    return make_book(instruments, models, strategy=strategy, **sections)


# Market data


def bar(
    minutes: float,
    close: float,
    high: float | None = None,
    low: float | None = None,
    key: str = BTC,
    **overrides: Any,
) -> BarClosed:
    """Return a bar that closes at the given time and opens at its closing price. `interval_s` is 60 by default."""
    interval_ns = int(overrides.pop("interval_s", 60)) * NS_PER_S
    opened = at(minutes) - interval_ns
    fields: dict[str, Any] = {
        "id": market_id(key, f"bar{interval_ns // NS_PER_S}", opened),
        "key": key,
        "occurred_at": at(minutes),
        "observed_at": at(minutes),
        "open": close,
        "high": close if high is None else high,
        "low": close if low is None else low,
        "close": close,
        "volume": 1.0,
        "interval_ns": interval_ns,
    }
    return BarClosed(**(fields | overrides))


def trade(minutes: float, price: float, number: int, key: str = BTC, **overrides: Any) -> TradeTicked:
    """Return a trade, observed when it occurred."""
    fields: dict[str, Any] = {
        "id": market_id(key, "trade", number),
        "key": key,
        "occurred_at": at(minutes),
        "observed_at": at(minutes),
        "price": price,
        "size": 1.0,
    }
    return TradeTicked(**(fields | overrides))


def quote(minutes: float, bid: float, ask: float, number: int, key: str = BTC) -> QuoteTicked:
    """Return a quote, observed when it occurred."""
    return QuoteTicked(
        id=market_id(key, "quote", number),
        key=key,
        occurred_at=at(minutes),
        observed_at=at(minutes),
        bid=bid,
        ask=ask,
        bid_size=1.0,
        ask_size=1.0,
    )


# Texts


def tweet(
    minutes: float, text: str, number: int = 0, key: str = "BTC", author: str = "wire", age_s: float = 0
) -> TweetPosted:
    """Return a post, observed `age_s` after it was published."""
    return TweetPosted(
        id=f"tweet-{minutes}-{number}",
        key=key,
        occurred_at=at(minutes) - round(age_s * NS_PER_S),
        observed_at=at(minutes),
        author=author,
        text=text,
    )


def news(minutes: float, title: str, text: str = "", number: int = 0, key: str = "BTC") -> NewsPublished:
    """Return an article."""
    return NewsPublished(
        id=f"news-{minutes}-{number}",
        key=key,
        occurred_at=at(minutes),
        observed_at=at(minutes),
        source="wire",
        title=title,
        text=text,
    )


# Time and operators


def make_input[E: Event](kind: type[E], minutes: float, key: str, **fields: Any) -> E:
    """Return an event whose id is derived from its type, time and fields."""
    ident = f"{kind.__name__}-{minutes}-{sorted(fields.items())}"[:500]
    return kind(id=ident, key=key, occurred_at=at(minutes), observed_at=at(minutes), **fields)


def clock(minutes: float) -> ClockTicked:
    """Return a clock event."""
    return make_input(ClockTicked, minutes, "book")


def backlog(minutes: float, until: float) -> BacklogFound:
    """Return a backlog: everything observed before `until` is old."""
    return make_input(BacklogFound, minutes, "book", until=at(until))


def pause(minutes: float) -> BookPaused:
    """Return an operator's command to pause the book."""
    return make_input(BookPaused, minutes, "book", operator="ann")


def resume(minutes: float) -> BookResumed:
    """Return an operator's command to resume the book."""
    return make_input(BookResumed, minutes, "book", operator="ann")


def kill(minutes: float, reason: str = "drill") -> KillSwitchPulled:
    """Return an operator's command to close everything."""
    return make_input(KillSwitchPulled, minutes, "book", operator="ann", reason=reason)


def rules(minutes: float, **changes: float) -> RulesChanged:
    """Return an operator's command to change limits."""
    return make_input(
        RulesChanged, minutes, "book", operator="ann", changes={name: float(value) for name, value in changes.items()}
    )


def confirm(minutes: float, confirmation: str) -> TradeConfirmed:
    """Return an operator's confirmation of a trade."""
    return make_input(TradeConfirmed, minutes, "book", operator="ann", confirmation=confirmation)


def decline(minutes: float, confirmation: str) -> TradeDeclined:
    """Return an operator's refusal of a trade."""
    return make_input(TradeDeclined, minutes, "book", operator="ann", confirmation=confirmation)
