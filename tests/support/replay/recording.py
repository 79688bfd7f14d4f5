"""Records a replay, and replays it again from its verdicts, in other frames and across a checkpoint."""

from collections.abc import Mapping
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.connectors.voters import offline_voters
from quorum.connectors.voters.protocol import Voter
from quorum.market.frame import BAR, QUOTE, TRADE, Floats
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.runs.log import FileLog
from quorum.runs.rundir import BOOK
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from tests.support.replay.market import Market
from tests.support.replay.memorylog import MemoryLog

WHOLE = 65_536


class ReplayResult(NamedTuple):
    """Result of a replay."""

    lines: dict[str, list[bytes]]
    saved: bytes
    """The checkpoint at the end."""
    coverage: dict[str, AnswerCoverage]


def record(root: Path, book: Book, market: Market, voters: Mapping[str, Voter] | None = None) -> Path:
    """Replay a market with the full log, and return the run's folder."""
    (root / BOOK).write_bytes(encode(book))
    log = FileLog(root)
    gateway = ReplayGateway(book, RecordedVerdicts(), voters or offline_voters(book))
    for _ in Backtest(book, Data(()), gateway, sink=log).run(market.frames(), market.inputs):
        pass
    log.close()
    return root


def replayed(
    book: Book, run: Path | None, market: Market, rows: int = WHOLE, resume: int = 0, log: MemoryLog | None = None
) -> ReplayResult:
    """Replay frames of `rows` with a run's verdicts, or the voters'. A new engine takes over after `resume` frames."""
    gateway = ReplayGateway(book, RecordedVerdicts.load(run) if run else RecordedVerdicts(), offline_voters(book))
    log = log or MemoryLog()
    frames = list(market.frames(rows))
    engine, successor = (Backtest(book, Data(()), gateway, sink=log) for _ in range(2))
    running = engine.run(frames, market.inputs)
    if 0 < resume <= len(frames):
        list(islice(running, resume))
        saved = engine.checkpoint()
        engine = successor
        engine.restore(saved)
        assert engine.checkpoint() == saved
        running = engine.run(frames[resume:], market.inputs[engine.inputs_pulled :])
    list(running)
    return ReplayResult(log.lines, engine.checkpoint(), gateway.coverage)


def edit(path: Path, head: bytes, number: int, **changes: object) -> dict[str, object]:
    """Change the `number`-th line that contains `head`, or delete it without changes. Return the old event."""
    lines = path.read_bytes().splitlines(keepends=True)
    place = [i for i, line in enumerate(lines) if head in line][number]
    held: dict[str, object] = msgspec.json.decode(lines[place])
    lines[place] = msgspec.json.encode(held | changes) + b"\n" if changes else b""
    path.write_bytes(b"".join(lines))
    return held


def with_gaps(market: Market, seed: int) -> Market:
    """Add hours without the second instrument, missing rows of both, and duplicates."""
    rng = np.random.default_rng(seed)
    hour = market.number // (3_600 * 10**9) % 4
    is_open = (market.instrument == 0) | (hour >= 2) | (rng.random(len(hour)) < 0.02)
    rows = np.flatnonzero(is_open & (rng.random(len(hour)) < 0.97))
    market.select_rows(np.sort(np.append(rows, rng.choice(rows, 20))))
    return market


def of_kind(market: Market, kind: int) -> Market:
    """Convert a market's bars to trades or quotes."""
    closes = market.values[:, 3]
    n = len(market.number)
    values: Floats = np.zeros((n, 6))
    if kind == BAR:
        return market
    if kind == TRADE:
        values[:, 0] = closes
        values[:, 1] = 1.0
        values[:, 2] = 1.0
    if kind == QUOTE:
        values[:, 0] = closes * 0.9999
        values[:, 1] = closes * 1.0001
        values[:, 2] = 2.0
        values[:, 3] = 2.0
    market.kind = np.full(n, kind)
    market.values = values
    return market
