"""Print the processor time of a reversal with the built-in EMA cross, and with the same rule from the library."""

from __future__ import annotations

from msgspec.structs import replace

from benchmarks.core_probe import market_of, reversing_book, time_us
from quorum import jit
from quorum.agents.desk import Desk
from quorum.strategies.compile import Compiled
from quorum.strategies.library import library
from quorum.strategies.runtime import REPLAY


def main() -> None:
    """Print both figures."""
    built_in = reversing_book(1)
    periods: dict[str, float] = {"fast.period": built_in.features.ema_fast, "slow.period": built_in.features.ema_slow}
    own = replace(built_in, strategy=replace(built_in.strategy, rule=library()["ema_trend"], settings=periods))
    with jit.forced("compiled"):
        if ahead := Desk(own, REPLAY).strategy.ahead:
            Compiled(ahead.graph).compile()
        for name, book in (("ema_cross", built_in), ("ema_trend", own)):
            print(f"{name}: {time_us(book, market_of(book)):.0f} µs")


if __name__ == "__main__":
    main()
