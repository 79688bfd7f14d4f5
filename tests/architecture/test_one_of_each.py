"""Each mechanism exists once. docs/decisions/0023-one-of-each.md has the reason for every exception.

The patterns match what a second implementation would need, so they catch oversights but not deliberate tricks.
The test kit is left out, because it checks the product.
"""

from __future__ import annotations

import re
from typing import NamedTuple

import pytest

from tests.architecture.tree import packages, sources

PRODUCT = tuple(package for package in packages() if package != "testkit")


class One(NamedTuple):
    use: str
    pattern: str
    example: str
    """Code that a second implementation would contain."""
    places: str
    """Starts of the paths that may match."""
    within: tuple[str, ...] = PRODUCT


ONES = {
    "projection": One(
        "reports.projection.Projection",
        r"(?:breakers|confirmations|halts|schedules)\.(?:pop|clear|discard|remove)\(|def on_breaker_reset",
        "self.breakers.pop(event.rule)",
        "reports/projection.py reports/timeline/valuation.py",
        within=tuple(package for package in PRODUCT if package != "agents"),
    ),
    "engine": One("replay.backtest.backtest", r"[ (]Engine[()]", "run = Engine(desk, venue)", "replay/backtest.py"),
    "simulated venue": One(
        "replay.backtest.backtest",
        r"SimulatedExchange\(|\(SimulatedExchange\)|PaperBook\(",
        "venue = SimulatedExchange(book)",
        "replay/backtest.py research/gap/venue.py streams/paper/ streams/embedded/host.py streams/lake/session.py",
    ),
    "loop over a desk": One(
        "replay.backtest.backtest, or streams.desk.bookhost.BookHost for a live book",
        r"desk\.(?:apply|apply_row|scan)\(|RunningBook\(",
        "answers = desk.apply(entry)",
        "agents/ replay/engine.py research/gap/host.py streams/desk/bookhost.py replay/audit/live.py",
    ),
    "explanation": One(
        "reports.explain",
        r"[ (](?:Evidence|Why|WhyNot)\(|(?:TradeApproved|TradeProposed|OrderFilled): lambda \w+: \(?\s*f\"",
        'OrderFilled: lambda e: f"Bought {e.quantity}"',
        "reports/explain/",
    ),
    "round trip": One(
        "agents.common.position.OpenTrade, or reports.measures.trades.Trading",
        r"RoundTrip\(|class OpenTrade|def _?round_trips\(",
        "def round_trips(fills):",
        "agents/common/position.py reports/measures/trades.py research/imported/nautilus.py",
    ),
    "today's profit": One(
        "reports.projection.Projection.profit_today",
        r"profit_before_today(?! = None)|pnl_today=(?!\w+\.(?:profit|pnl)_today)",
        "State(pnl_today=equity - at_midnight)",
        "reports/projection.py",
    ),
    "Kafka reader": One(
        "streams.kafka.reading.Reader",
        r"[ (.](?:AIOKafka)?Consumer\(",
        "client = confluent_kafka.Consumer(config)",
        "streams/kafka/reading.py",
    ),
    "Parquet reader": One(
        "connectors.files.parquet, which limits what a file expands to",
        r"ParquetFile(?:Format)?\(|ParquetDataset\(|(?:pq|parquet)\.read_table\(|\.(?:read|scan)_parquet\(",
        "table = pq.read_table(path)",
        "connectors/files/parquet.py connectors/query/database.py",
    ),
    "worker loop": One(
        "streams.supervision.Part and supervise",
        r"(?s)def (?!_?await_)(?:(?!def ).)*while not \(?[\w.]*stop\w*\.(?:is_set|wait)\("  # a start may wait
        r"|while not stopping",
        "def work(stopping):\n    while not stopping.is_set():",
        "streams/supervision.py",
        within=("streams",),
    ),
    "way to run a part": One(
        "streams.supervision.Part.turns",
        r"def run\(self, stopping",
        "def run(self, stopping):",
        "streams/supervision.py streams/live.py streams/executor/executing.py",  # the last two only start parts
        within=("streams",),
    ),
    "retry policy": One(
        "schemas.backoff.backoff_s",
        r"(?:PAUSES|WAITS|DELAYS)_\w+\[|(?:\*\*|<<) ?(?:min)?\(?[\w.]*(?:doublings|failures|attempt|tries|streak)"
        r"|(?:wait|pause|delay)\w* \*= |wait_(?:random_)?exponential",
        "stopping.wait(PAUSES_S[failures])",
        "schemas/backoff.py",
    ),
    "Retry-After": One(
        "connectors.retries.retry_delay_s",
        r"[(\[]\"[Rr]etry-[Aa]fter\"",
        'float(headers["Retry-After"])',
        "connectors/retries.py",
    ),
}


@pytest.mark.parametrize("name", ONES)
def test_there_is_only_one(name: str) -> None:
    one = ONES[name]
    places = tuple(one.places.split())
    found = [
        f"{source.path}:{source.text.count(chr(10), 0, match.start()) + 1}"
        for package in one.within
        for source in sources(package)
        for match in re.finditer(one.pattern, source.text)
    ]
    others = [each for each in found if not each.startswith(places)]
    assert not others, f"{', '.join(others)}: use {one.use}"
    assert [place for place in places if not any(each.startswith(place) for each in found)] == [], "no longer matches"
    assert re.search(one.pattern, one.example)
