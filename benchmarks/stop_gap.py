"""Measure how long a fill goes without its stop, by venue and fault: `python -m benchmarks.stop_gap [VENUE ...]`.

The real executor and client libraries run against the test venue, on a simulated clock. Each request takes 50 ms, and
no rate limit applies. A resting entry fills just after the executor has looked, which is the worst moment. The fault
strikes the request that places the stop. Without the log, the worse of two fills counts: the one that finds the log
gone, and one ten minutes later. A push takes 50 ms too, and finds the executor idle for its longest time. With
`--polling` the WebSockets are down, as they always are for the market entry, where a push would race the answer.

`rate_limit` refuses every request for 3 s, which are included. A `hanging` request gets no answer on an open
connection, and costs the real time until the adapter gives up. `lost exit` counts from the cancel of the stop for an
exit whose request is lost, until the stop is back or the position is closed.

In the last four cases, a request is carried out but never answered: the first list of trades after the fill, two reads
of the balance (the entry fills meanwhile), the market entry, or the cancel of a stop for an exit. Real time counts.

An entry that carries its stop fills only in part, since a complete fill would leave no gap. Where the first fill ends
the entry, as at Alpaca, the fill after ten minutes has a session of its own. At IB and MetaTrader there is none, since
the executor has canceled the entry by then.
"""

import logging
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext
from decimal import Decimal
from math import inf
from typing import Any, cast

from quorum.connectors.venues.protocol import PATIENCE_S
from quorum.schemas.base import NS_PER_S
from quorum.streams.workers.executor.driver import IDLE_S, Driver
from quorum.testkit.venue.faults import Call, Fault
from tests.support.agents.executor.invariants import check_agreement
from tests.support.agents.executor.world import KilledError, World
from tests.support.connectors.venues.rig import Rig
from tests.support.connectors.venues.rigs import RIGS

CASES = ("market", "resting", "no log", "lost_after", "delayed", "rate_limit", "lost_before", "hanging", "lost exit")
HUNG: dict[str, Call] = {
    "hung trades": "trades",
    "hung wallet": "account",
    "hung entry": "place",
    "hung cancel": "cancel",
}
REQUEST_S = 0.05
GIVE_UP_S = 300


def until(rig: Rig, work: Callable[[], bool], is_done: Callable[[], bool]) -> bool:
    """Work until something is done, and return False if that takes too long."""
    deadline = rig.engine.clock() + GIVE_UP_S * NS_PER_S
    while not is_done() and rig.engine.clock() < deadline:
        rig.wait(0 if work() else IDLE_S)
    return is_done()


def fill(rig: Rig, quantity: int, *, is_pushed: bool) -> None:
    """Fill the resting entry."""
    rig.engine.fill(rig.engine.orders[1], Decimal(quantity))
    if is_pushed:
        rig.await_push()
        rig.wait(REQUEST_S + IDLE_S)


def strike(rig: Rig, case: str) -> None:
    """Plan the case's fault, if it has one."""
    if case == "hanging":
        rig.hang_next_stop(is_timed=True)
    elif case in CASES[3:-1]:
        rig.faults.inject(cast("Fault", case), "place")


def is_covered(rig: Rig) -> bool:
    """Return whether there is a position, and stops rest for all of it."""
    stops = (order.left for order in rig.engine.resting.values() if order.placement.order_type == "stop")
    return 0 < rig.engine.position(rig.instrument) <= sum(stops)


def want(world: World, *side: Any, **terms: Any) -> None:  # noqa: ANN401
    """Hand the executor the desk's orders for a position, without letting it work."""
    known = len(world.orders)
    world.journal()
    world.want(*side, **terms)
    for request in world.orders[known:]:
        cast("Driver", world.driver).submit(request)


def slow_down(rig: Rig) -> list[str]:
    """Let each request take its time, and return the list to which their kinds are added."""

    def slowly(call: Call, action: Callable[[], object]) -> object:
        rig.wait(REQUEST_S)
        calls.append(call)
        return run(call, action)

    run = rig.faults.run
    calls = list[str]()
    vars(rig.faults)["run"] = slowly
    return calls


def hung_gap_s(name: str, kind: Call, *, listens: bool) -> float | None:
    """Return the seconds without a stop while a request gets no answer, or None if none comes."""
    with RIGS[name]() as rig, rig.listening() if listens else nullcontext() as has_pushes:
        engine = rig.engine
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(70, 10)
        if (driver := world.driver) is None or not world.markets[world.key].has_stops:
            return None
        is_resting = kind in ("trades", "account")
        calls = slow_down(rig)
        want(world, "long", max_quantity=Decimal(2), stop_price=4900.0, limit_price=4950.0 if is_resting else None)
        while kind != "place" and driver.work():
            pass
        if kind == "cancel":
            until(rig, driver.work, lambda: is_covered(rig))
            want(world, "flat")
        elif kind == "trades":
            calls.clear()
            until(rig, driver.work, lambda: ("orders" if world.markets[world.key].lookup_s else "trades") in calls)
            fill(rig, 1, is_pushed=bool(has_pushes))

        def clock() -> int:
            """Add the time that the executor has really waited, before it takes the answer."""
            if waited := started[len(counted) :]:
                counted.extend(waited)
                rig.wait(time.monotonic() - waited[0])
            return engine.clock()

        def meanwhile() -> None:
            if kind == "account":
                fill(rig, 1, is_pushed=False)
            since.append(engine.clock() if kind == "cancel" else engine.fills[-1].at)

        counted = list[float]()
        since = list[int]()
        vars(rig.venue)["patience_s"] = PATIENCE_S
        vars(driver)["_clock"] = clock
        with rig.hanging(kind, 2 if kind == "account" else 1, meanwhile) as started:
            if not until(rig, driver.work, lambda: bool(since) and (is_covered(rig) or not engine.position(world.key))):
                return None
        gap = (engine.orders[len(engine.orders)].at - since[0]) / NS_PER_S
        world.run(30, 10)
        check_agreement(world)
        return gap


def exit_gap_s(rig: Rig, world: World, work: Callable[[], bool]) -> float:
    """Lose the request of an exit, and return the longest time for which the position then lacks its stop."""
    engine = rig.engine
    gaps = [0.0]
    want(world, "flat")
    rig.faults.inject("lost_before", "place")
    while engine.position(world.key) and until(rig, work, lambda: not is_covered(rig)):
        since = engine.clock()
        if not until(rig, work, lambda: is_covered(rig) or not engine.position(world.key)):
            return inf
        gaps.append((engine.clock() - since) / NS_PER_S)
    return inf if engine.position(world.key) else max(gaps)


def gap_s(name: str, case: str, *, listens: bool = True, outage_s: int = 0) -> float | None:
    """Return the seconds from a fill to its stop, or None if none comes."""
    if case in HUNG:
        return hung_gap_s(name, HUNG[case], listens=listens)
    is_market = case in ("market", "lost exit")
    with RIGS[name]() as rig, rig.listening() if listens and not is_market else nullcontext() as has_pushes:
        engine = rig.engine
        world = World(rig.engine, rig.venue, rig.wait)
        world.run(1)
        driver = world.driver
        market = world.markets[world.key]
        if driver is None or not market.has_stops:
            return None

        def work() -> bool:
            try:
                return (world.driver or driver.standby).work()
            except KilledError:
                world.driver = None
                return False

        calls = slow_down(rig)
        limit = None if is_market else 4950.0
        world.want("long", max_quantity=Decimal(2), stop_price=4900.0, limit_price=limit)
        world.execute()
        world.dies_before = lambda _: case == "no log"
        gaps = list[float]()
        is_split = case == "no log" and market.is_one_sided
        world.driver = None if outage_s else driver
        for wait_s in (0, 600) if case == "no log" and not is_split else (outage_s,):
            quantity = 1 if case == "no log" or market.attaches_stops else 2
            rig.wait(wait_s)
            while work():
                pass
            if wait_s and market.has_fence and engine.orders[1].status == "canceled":
                break
            calls.clear()
            until(rig, work, lambda: not limit or ("orders" if market.lookup_s else "trades") in calls)
            if limit:
                fill(rig, quantity, is_pushed=bool(has_pushes))
            strike(rig, case)
            if not until(rig, work, lambda: is_covered(rig)):
                return None
            gaps.append((engine.orders[len(engine.orders)].at - engine.fills[-1].at) / NS_PER_S)
        gaps = [exit_gap_s(rig, world, work)] if case == "lost exit" else gaps
        world.dies_before = lambda _: False
        world.restart()
        world.run(30, 10)
        check_agreement(world)
    later = gap_s(name, case, listens=listens, outage_s=600) if is_split and not outage_s else 0.0
    return None if later is None else max(*gaps, later)


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    print(f"{'seconds':17}", *(f"{case:>11}" for case in (*CASES, *HUNG)))
    for venue in [each for each in sys.argv[1:] if each != "--polling"] or [
        name for name in RIGS if not name.startswith("direct")
    ]:
        row = (gap_s(venue, case, listens="--polling" not in sys.argv) for case in (*CASES, *HUNG))
        print(f"{venue:17}", *(f"{'no stop':>11}" if each is None else f"{each:11.1f}" for each in row), flush=True)
