"""Replays a market twice: once asking every question by itself, once asking ahead in batches."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.agents.frame import BAR, QUOTE, TRADE, Floats, Frame
from quorum.agents.pipeline import Desk
from quorum.connectors.voters import offline_voters
from quorum.connectors.voters.protocol import Voter
from quorum.replay.cassette.ahead import ask_ahead
from quorum.replay.cassette.apply import Batch
from quorum.replay.cassette.gateway import Coverage, ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.log import DECISIONS, FileLog, MemoryLog
from quorum.replay.rundir import BOOK
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from tests.replay.market import Market

WHOLE = 65_536


class Decisions:
    """In-memory log that keeps only the events of a decision log."""

    def __init__(self) -> None:
        self.lines: list[bytes] = []

    def journal(self, event: Event) -> None:
        self.derived(event)

    def derived(self, event: Event) -> None:
        if type(event) in DECISIONS:
            self.lines.append(encode(event))


class ReplayResult(NamedTuple):
    """Result of a replay."""

    lines: list[bytes]
    saved: list[bytes]
    """Checkpoints after each frame and at the end."""
    seq: int
    coverage: dict[str, Coverage]
    applied: int


def record(root: Path, book: Book, market: Market, voters: Mapping[str, Voter] | None = None) -> Path:
    """Replay a market with the full log, and return the run's folder."""
    (root / BOOK).write_bytes(encode(book))
    log = FileLog(root)
    gateway = ReplayGateway(book, RecordedVerdicts(), voters or offline_voters(book))
    for _ in Engine(Desk(book), SimulatedExchange(book), gateway, log).run(market.frames(), market.inputs):
        pass
    log.close()
    return root


def replayed(
    book: Book,
    run: Path | None,
    frames: Sequence[Frame],
    inputs: Sequence[Event],
    *,
    in_batches: bool,
    resume: int = 0,
    full_log: MemoryLog | None = None,
    shared: dict[int, Batch] | None = None,
) -> ReplayResult:
    """Replay with a run's verdicts, or else the voters'. A new engine takes over after `resume` frames."""
    gateway = ReplayGateway(book, RecordedVerdicts.load(run) if run else RecordedVerdicts(), offline_voters(book))
    decisions, saved = Decisions(), list[bytes]()
    log = full_log or decisions
    aheads = [ask_ahead(book, gateway, are_logged=bool(full_log), shared=shared) for _ in range(2 * in_batches)]
    engine, successor = (Engine(Desk(book), SimulatedExchange(book), gateway, log, a) for a in aheads or (None, None))
    if not full_log and ask_ahead(book, gateway):  # as in batches, so that the checkpoints can be compared
        engine.desk.outcomes.switch_off()
    running = engine.run(frames, inputs)
    for number, _ in enumerate(frames, 1):
        next(running)
        saved.append(engine.checkpoint())
        if number == resume:
            engine = successor
            engine.restore(saved[-1])
            assert engine.checkpoint() == saved[-1]
            running = engine.run(frames[number:], inputs[engine.inputs_pulled :])
    assert next(running, None) is None
    saved.append(engine.checkpoint())
    applied = sum(ahead.applied for ahead in aheads if ahead)
    return ReplayResult(decisions.lines, saved, engine.seq, gateway.coverage, applied)


def compare(
    book: Book,
    run: Path | None,
    market: Market,
    shared: dict[int, Batch] | None = None,
    batch_rows: int = WHOLE,
    resume: int = 0,
) -> ReplayResult:
    """Replay one question at a time and in batches, assert equal results, and return the second one."""
    frames = list(market.frames(batch_rows))
    visible = replayed(book, run, frames, market.inputs, in_batches=False)
    applied = replayed(book, run, frames, market.inputs, in_batches=True, resume=resume, shared=shared)
    assert applied.lines == visible.lines
    assert (applied.seq, applied.saved) == (visible.seq, visible.saved)
    assert shared is not None or applied.coverage == visible.coverage
    return applied


def compare_full_logs(book: Book, run: Path | None, market: Market, batch_rows: int = WHOLE, resume: int = 0) -> int:
    """Like `compare`, with full logs. Return the number of questions that a scan applied."""
    frames, logs = list(market.frames(batch_rows)), (MemoryLog(), MemoryLog())
    visible = replayed(book, run, frames, market.inputs, in_batches=False, full_log=logs[0])
    applied = replayed(book, run, frames, market.inputs, in_batches=True, resume=resume, full_log=logs[1])
    assert logs[1].lines == logs[0].lines
    assert applied._replace(applied=0) == visible
    return applied.applied


def batches_of(book: Book, run: Path | None, market: Market) -> dict[int, Batch]:
    """Return the batches that a replay asks ahead."""
    batches: dict[int, Batch] = {}
    replayed(book, run, list(market.frames()), market.inputs, in_batches=True, shared=batches)
    return batches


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
    closes, n = market.values[:, 3], len(market.number)
    values: Floats = np.zeros((n, 6))
    if kind == BAR:
        return market
    if kind == TRADE:
        values[:, 0], values[:, 1], values[:, 2] = closes, 1.0, 1.0
    if kind == QUOTE:
        values[:, 0], values[:, 1], values[:, 2], values[:, 3] = closes * 0.9999, closes * 1.0001, 2.0, 2.0
    market.kind, market.values = np.full(n, kind), values
    return market


def lines_of(events: Iterable[bytes], kind: str) -> list[bytes]:
    """Return the lines of an event type."""
    return [line for line in events if line.startswith(b'{"type":"%b"' % kind.encode())]
