"""Decides from a book's settings whether it can be screened. A setting that is not listed must have its default."""

from collections.abc import Iterator

import msgspec

from quorum.schemas.book.book import Book
from quorum.strategies.library import built_in_name

SHORTEST_BAR_S = 60
LONGEST_LATENCY_MS = 1_000
"""With these two, an order that is sent at a close still gets the next open."""

_FEES = "maker_bps taker_bps fee_per_share fee_per_contract buy_tax_bps sell_tax_bps spread_bps borrow_pct funding_pct"
ALLOWED = {
    "": "name instruments calendars archive follow currency cash periods_per_year mark_every_min replay features text"
    " analysts consensus models budget on_unrecorded operators strategy exits risk breakers execution venue",
    "instruments": "id name currency lot_size tick_size min_notional multiplier volume shortable calendar weekends"
    " assumed",
    "strategy": "mode rule settings bias_ttl_min override_confidence hold_exits limit_expiry_s"
    " stop_atr take_profit_atr",
    "exits": "stop_pct take_profit_pct",
    "risk": "order_pct order_quantity max_position_pct max_exposure_pct max_price_age_s max_order_delay_s log_checks",
    "breakers": "cooldown_min",
    "execution": "",
    "venue": f"{_FEES} slippage_bps latency_ms max_volume_pct stop_overrun_pct debit_pct fees",
}
"""By section: the settings that screening follows, or that do nothing in such a book."""


class NeedsEngineError(Exception):
    """A book cannot be screened. The message says why, and completes the sentence "... because"."""


def check_allowed(book: Book) -> None:
    """Raise NeedsEngineError, which names the setting, unless a book's settings allow screening."""
    if book.asked:
        raise NeedsEngineError("analysts.models is set")
    if book.strategy.mode != "advisory":
        raise NeedsEngineError(f"strategy.mode is {book.strategy.mode}")
    for setting in _unlisted(book):
        raise NeedsEngineError(f"{setting} is set")

    if book.features.bar_s < SHORTEST_BAR_S:
        raise NeedsEngineError(f"features.bar_s is below {SHORTEST_BAR_S}")
    if book.venue.latency_ms > LONGEST_LATENCY_MS:
        raise NeedsEngineError(f"venue.latency_ms is above {LONGEST_LATENCY_MS:,}")
    if any(each.currency not in ("", book.currency) for each in book.instruments):
        raise NeedsEngineError("an instrument has another currency than the book")
    if len({each.calendar for each in book.instruments}) > 1:
        raise NeedsEngineError("the instruments differ in their calendar")
    _check_strategy(book)


def _check_strategy(book: Book) -> None:
    code = book.strategy.code
    if not book.strategy.is_hosted:
        raise NeedsEngineError(f"strategy.rule is {book.strategy.rule}")
    if not trades_as_portfolio(book):
        return

    levels = {
        "exits.stop_pct": book.exits.stop_pct,
        "exits.take_profit_pct": book.exits.take_profit_pct,
        "strategy.stop_atr": book.strategy.stop_atr,
        "strategy.take_profit_atr": book.strategy.take_profit_atr,
    }
    for setting in filter(levels.get, levels):
        raise NeedsEngineError(f"{setting} is set for a portfolio")
    if not (code and ("columns" in code.source or built_in_name(code).startswith("follow_"))):
        raise NeedsEngineError("strategy.rule trades a portfolio bar by bar, and not from columns")


def trades_as_portfolio(book: Book) -> bool:
    """Return whether a book has weights or several instruments, which are then screened together with numpy."""
    return book.has_portfolio or len(book.instruments) > 1


def _unlisted(book: Book) -> Iterator[str]:
    """Yield the paths of the settings that are neither allowed nor at their default."""
    for name, allowed in ALLOWED.items():
        sections = getattr(book, name) if name else book
        for section in sections if isinstance(sections, tuple) else [sections]:
            yield from (f"{name}.{each}".lstrip(".") for each in _changed(section, allowed))
    for place, fees in book.venue.fees.items():
        yield from (f"venue.fees.{place}.{each}" for each in _changed(fees, _FEES))


def _changed(section: msgspec.Struct, allowed: str) -> list[str]:
    plain = type(section)(**{name: getattr(section, name) for name in allowed.split()})
    if section == plain:
        return []
    return [name for name in section.__struct_fields__ if getattr(section, name) != getattr(plain, name)]
