"""States up to 0.5.0, which kept some facts in other places. Names are the stored ones."""

from decimal import Decimal

import msgspec
from msgspec import msgpack


class _ExecutorWatch(msgspec.Struct):
    is_own: bool = False
    checksums: dict[str, int] = {}


class _Runner(msgspec.Struct):
    executor: _ExecutorWatch


def with_executor_facts_in_desk(saved: bytes) -> bytes:
    """Return a live book's snapshot whose desk knows of a real executor, and has the checksums of its fills."""
    watch = msgpack.decode(saved, type=_Runner).executor
    if not (watch.is_own or watch.checksums):
        return saved

    runner = msgpack.decode(saved)
    book = msgpack.decode(runner["book"])
    desk = msgpack.decode(book["desk"])
    desk[""]["has_outside_executor"] = watch.is_own
    desk[""]["accounts"]["checksums"] = watch.checksums
    book["desk"] = msgpack.encode(desk)
    runner["book"] = msgpack.encode(book)
    return msgpack.encode(runner)


class _Exchange(msgspec.Struct):
    late_proceeds: tuple[int, Decimal] | None = None
    """An end of bars, and what sales after their opens have brought, in the book's currency."""


def with_late_trades(saved: bytes, currency: str) -> bytes:
    """Return a simulated exchange's state with its late proceeds as the oldest of its late trades."""
    late_proceeds = msgpack.decode(saved, type=_Exchange).late_proceeds
    if late_proceeds is None:
        return saved

    exchange = msgpack.decode(saved)
    del exchange["late_proceeds"]
    at, proceeds = late_proceeds
    if proceeds:
        sales = {"at": at, "paid": {currency: proceeds.copy_negate()}}
        exchange["late_trades"] = [sales, *exchange.get("late_trades", ())]
    return msgpack.encode(exchange)
