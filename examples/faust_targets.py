"""A Faust agent as the strategy of the book `mine`, which has `rule: external`. It uses the codec `quorum`.

Run it: python examples/faust_targets.py worker --without-web
"""

import os
import time

import faust

from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated

BROKERS = os.environ.get("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:9092").split(",")
PREFIX = os.environ.get("QUORUM_KAFKA_NAMESPACE", "")
BOOK = "mine"
INSTRUMENT = "BTC/USD@testvenue"

app = faust.App(
    f"{PREFIX}my-targets",
    broker=[f"kafka://{each}" for each in BROKERS],
    topic_disable_leader=True,
    consumer_auto_offset_reset="latest",  # old bars are no reason to trade
)
targets = app.topic(f"{PREFIX}external-targets", value_serializer="quorum")


@app.agent(app.topic(f"{PREFIX}bars", value_serializer="quorum"))
async def follow_bars(bars):
    """Hold half a position after a rising bar, and nothing after any other."""
    async for bar in bars:
        if bar is not None and bar.key == INSTRUMENT:  # None is an invalid record
            leg = Leg(size=0.5, levels=Levels(stop_pct=2)) if bar.close > bar.open else Leg(size=0)
            stated = TargetsStated(
                id=f"my-targets/{bar.id}",  # the same after a crash, so it counts once
                key=BOOK,
                occurred_at=bar.occurred_at,
                observed_at=time.time_ns(),
                bar_end=bar.occurred_at,
                targets=(Target(instrument=INSTRUMENT, legs=(leg,)),),
            )
            await targets.send(key=BOOK, value=stated)


if __name__ == "__main__":
    app.main()
