"""The Python example executor reads its history at a cost for each order that does not grow with that history."""

import sys
import tracemalloc
from unittest.mock import Mock

import pytest

from examples import execute_orders as example


def cost_of_reading(orders: int) -> tuple[int, int]:
    """Return the calls for each order, and the most bytes that reading one order takes."""
    executor = example.Executor("mine")
    terms = {"book": "mine", "key": "AAA/USD@mine", "quantity": "1", "price": "100", "leaves_quantity": "0"}
    calls = 0

    def count(*_: object) -> None:
        nonlocal calls
        calls += 1

    sys.setprofile(count)
    try:
        for n in range(orders):
            executor.apply(terms | {"type": "OrderAccepted", "order": f"{n}"})
            executor.apply(terms | {"type": "OrderFilled", "order": f"{n}", "side": "sell" if n % 3 == 2 else "buy"})
        for n in range(orders):
            executor.process(terms | {"type": "OrderRequested", "id": f"{n}"})
    finally:
        sys.setprofile(None)
    assert (executor.positions["AAA/USD@mine"], executor.open) == (orders // 3, {})

    # Copying a set is one call however large it is, so count its bytes.
    tracemalloc.start()
    try:
        executor.process(terms | {"type": "OrderRequested", "id": "0"})
        return calls // orders, tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_the_start_grows_linearly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(example, "Producer", Mock())
    monkeypatch.setattr(example, "Consumer", Mock())
    few_calls, few_bytes = cost_of_reading(300)
    calls, size = cost_of_reading(3000)
    assert calls <= few_calls
    assert size < 2 * few_bytes
