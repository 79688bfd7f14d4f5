"""The size and the limits that a book must state before it trades real money. A null that the user wrote counts."""

from math import sqrt

from quorum.schemas.book.book import Book

_ALTERNATIVES = {"order_pct": "order_quantity", "flash_move_pct": "max_move_pct"}
"""Settings that may take the place of a required one, if they have a value."""


def suggested_limits(instruments: int, flash_move_pct: float, *, has_portfolio: bool) -> dict[str, dict[str, float]]:
    """Return suggested values for the required risk and breaker limits, by section and setting.

    A portfolio gets no `order_pct`, because its weights determine the size of its orders.
    """
    sizes = {"order_pct": 20.0, "max_position_pct": 25.0, "max_exposure_pct": 50.0}
    if has_portfolio:
        sizes = {"max_position_pct": 100.0, "max_exposure_pct": 100.0}
    return {
        "risk": {**sizes, "max_orders_per_day": max(100, 2 * instruments)},
        "breakers": {
            "max_drawdown_pct": 20.0,
            "max_daily_loss_pct": 2.0,
            "flash_move_pct": flash_move_pct,
            "max_losing_streak": 8,
            "max_rejected_orders_pct": 25.0,
        },
    }


def rare_move_pct(bar_s: int) -> float:
    """Return a price move within one bar, in percent, that is rare even for a cryptocurrency.

    It is 5 for bars of a minute, 14 for an hour and 31 for a day. It comes from a formula and not from the data,
    because later bars would otherwise decide which earlier entries are blocked.
    """
    return float(round(5 * sqrt(sqrt(bar_s / 60))))


def unstated_limits(book: Book) -> dict[str, float]:
    """Return a suggested value for each required risk or breaker limit that the user has not chosen.

    The keys are dotted paths, such as `risk.max_position_pct`.
    """
    limits = suggested_limits(
        len(book.instruments), rare_move_pct(book.features.bar_s), has_portfolio=book.has_portfolio
    )
    risk = limits["risk"]  # a suggestion leaves room for the sizes that are stated
    risk["max_position_pct"] = book.risk.max_position_pct or max(risk["max_position_pct"], book.risk.order_pct or 0)
    risk["max_exposure_pct"] = max(risk["max_exposure_pct"], risk["max_position_pct"])
    return {
        f"{section}.{name}": getattr(getattr(book, section), name) or value
        for section, values in limits.items()
        for name, value in values.items()
        if not _is_chosen(book, section, name)
    }


def _is_chosen(book: Book, section: str, name: str) -> bool:
    alternative = _ALTERNATIVES.get(name, name)
    has_alternative = book.is_stated(f"{section}.{alternative}") and getattr(getattr(book, section), alternative)
    return book.is_stated(f"{section}.{name}") or bool(has_alternative)
