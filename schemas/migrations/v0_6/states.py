"""States up to 0.6.0. Names are the stored ones."""

from msgspec import msgpack

_TAKES_LATE_PRICES = "exits_take_late_prices"


def without_exits_at_late_prices(saved: bytes) -> bytes:
    """Return a simulated exchange's state without the mark that let a kill's exits fill at a price from before it."""
    if _TAKES_LATE_PRICES.encode() not in saved:
        return saved
    exchange = msgpack.decode(saved)
    for account in exchange["held"]:
        account.pop(_TAKES_LATE_PRICES, None)
    return msgpack.encode(exchange)
