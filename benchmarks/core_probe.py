"""Print, as JSON, the figures of `benchmarks.core` that come from running whichever Quorum is on the path.

It also runs on older commits, so it imports no other benchmark and knows nothing of a desk's inside.
"""

from __future__ import annotations

import gc
import json
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from time import process_time
from types import FrameType, FunctionType, MethodType
from typing import Any

import numpy as np
from msgspec.structs import replace

import quorum
from quorum.agents.running import Desk  # type: ignore[attr-defined]  # older commits define it elsewhere
from quorum.connectors.voters import offline_voters
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.synthetic import walk
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import AnalystSettings, Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import OrderRequested
from quorum.strategies.runtime import REPLAY

PACKAGE = Path(quorum.__file__).parent
"""Its files say which modules the checkout has. An import cannot: an editable install supplies missing ones."""

if (PACKAGE / "agents/common/frame.py").is_file():
    from quorum.agents.common.frame import BAR, Frame
else:  # a commit from before it moved
    _frame = import_module("quorum.agents.frame")
    globals().update(BAR=_frame.BAR, Frame=_frame.Frame)

if (PACKAGE / "storage").is_dir():
    from quorum.archive.reader.archive import archived_inputs, open_archive
    from quorum.storage.log import FileLog
else:  # a commit from before storage/
    _sources, _log = map(import_module, ("quorum.replay.archive.sources", "quorum.replay.log"))
    globals().update(archived_inputs=_sources.archived_inputs, open_archive=_sources.open_archive, FileLog=_log.FileLog)

ARCHIVE = Path(__file__).parents[1] / "examples" / "archive"
BARS, WARM_UP_BARS, REPEATS = 30_000, 60, 3
VOTERS = ("vader", "textblob", "trend")
EXAMPLE: dict[str, Any] = {
    "name": "btc",
    "instruments": [{"id": "BTC/USD@synthetic"}],
    "features": {"ema_fast": 60, "ema_slow": 240},
    "text": {"keys": ["BTC"]},
    "models": {name: {"kind": name} for name in VOTERS},
    "analysts": {"models": VOTERS},
    "consensus": {"agree": 2, "min_confidence": 0.2, "disagreement_alert_min": 60},
    "strategy": {"mode": "consensus", "stop_atr": 10.0, "target_atr": 20.0},
    "risk": {"order_pct": 20.0, "max_exposure_pct": 50.0, "max_orders_per_day": 100},
    "breakers": {
        "max_drawdown_pct": 20.0,
        "max_daily_loss_pct": 2.0,
        "max_losing_streak": 8,
        "flash_move_pct": 2.0,
        "max_failed_votes": 20,
        "max_rolling_loss_pct": 5.0,
        "max_move_pct": 10.0,
        "max_rejected_orders_pct": 25.0,
    },
    "venue": {"maker_bps": 2.0, "taker_bps": 5.0},
}
"""examples/btc.yaml as of commit 4113410e."""
if "prompt_version" in AnalystSettings.__struct_fields__:  # a commit that had an older prompt too
    EXAMPLE["analysts"]["prompt_version"] = "v2"
RULE = "from quorum import rule\n@rule\ndef wanted(bar, last):\n    return last\n"
RISK_FILE = "from quorum import breaker\n@breaker\ndef never(account):\n    return None\n"


def reversing_book(instruments: int) -> Book:
    """Return a busy book: it reverses at each cross of two averages, without stops."""
    return parse_book(
        {
            "name": "ema-cross",
            "instruments": [{"id": f"I{n}/USD@sim", "min_notional": "0"} for n in range(instruments)],
            "cash": 100_000_000,
            "features": {"ema_fast": 20, "ema_slow": 50},
            "strategy": {"mode": "advisory"},
            "risk": {"order_quantity": "0.1", "max_position_pct": 1e6, "max_exposure_pct": 1e6},
            "venue": {"slippage_bps": 0.0, "latency_ms": 0, "max_volume_pct": None},
        }
    )


def market_of(book: Book) -> list[Frame]:
    """Return a frame in which all instruments warm up and open a position, and one in which only the first moves."""
    names = tuple(each.id for each in book.instruments)
    times, *columns = (np.concatenate(column) for column in zip(*walk(BARS, 1), strict=True))
    values = np.column_stack([*columns, np.full(BARS, float(NS_PER_MIN))])

    def frame(rows: Any, instrument: Any) -> Frame:  # noqa: ANN401
        at = times[rows]
        return Frame(names, np.full(len(at), BAR), instrument, at - NS_PER_MIN, at, at, values[rows])

    first, rest = np.arange(WARM_UP_BARS), np.arange(WARM_UP_BARS, BARS)
    return [frame(first.repeat(len(names)), np.tile(np.arange(len(names)), WARM_UP_BARS)), frame(rest, 0 * rest)]


class Venue(SimulatedExchange):
    """Keeps the orders that it gets."""

    def __init__(self, book: Book) -> None:
        """Start without orders."""
        super().__init__(book)
        self.received: list[OrderRequested] = []

    def submit(self, order: OrderRequested) -> list[Event]:
        """Keep an order and submit it."""
        self.received.append(order)
        return super().submit(order)


@contextmanager
def engine_of(book: Book) -> Iterator[tuple[Engine, Venue, FileLog]]:
    """Yield an engine with a full log, and without garbage collection, as in `quorum replay`."""
    with TemporaryDirectory() as folder:
        log, venue = FileLog(Path(folder)), Venue(book)
        gateway, more = ReplayGateway(book, RecordedVerdicts(), offline_voters(book)), []
        if (PACKAGE / "replay/cassette/ahead.py").is_file():  # older commits ask in batches, which is faster for them
            more.append(import_module("quorum.replay.cassette.ahead").ask_ahead(book, gateway, are_logged=True))
        gc.disable()
        yield Engine(Desk(book, REPLAY), venue, gateway, log, *more), venue, log
        gc.enable()


def time_us(book: Book, frames: Sequence[Frame], inputs: Sequence[Event] = (), *, skipped: int = 0) -> float:
    """Return the least processor time per entry order, log included. The first `skipped` frames do not count."""
    times = []
    for _ in range(REPEATS):
        with engine_of(book) as (engine, venue, log):
            steps = engine.run(frames, inputs)
            for _ in range(skipped):
                next(steps)
            before, began = len(venue.received), process_time()
            list(steps)
            log.close()
            spent = process_time() - began
        times.append(1e6 * spent / sum(order.role == "entry" for order in venue.received[before:]))
    return min(times)


def order_us(instruments: int) -> float | None:
    """Return the time per order of one instrument while the others hold positions; None if there are too many."""
    try:
        book = replace(reversing_book(instruments), mark_every_min=10_080)  # a mark values every position
    except BookError:
        return None
    warm_up, rest = market_of(book)
    return time_us(book, [warm_up, rest.cut(0, BARS // 3)], skipped=1) / 2  # a reversal has two orders


def path_to_order(book: Book, frame: Frame) -> tuple[int, int]:
    """Return the number of our files and Python calls from a bar that reverses a position to the venue's `submit`."""
    with engine_of(book) as (engine, venue, log):
        list(engine.run([frame]))
        log.close()
    at = [order.observed_at for order in venue.received if order.role == "exit"][1]
    row, root, files = int(frame.observed_at.searchsorted(at)), str(PACKAGE), list[str]()

    def count(called: FrameType, what: str, _: object) -> None:
        if called.f_code is Venue.submit.__code__:
            sys.setprofile(None)
        elif what == "call" and called.f_code.co_filename.startswith(root):
            files.append(called.f_code.co_filename)

    with engine_of(book) as (engine, venue, log):
        steps = engine.run([frame.cut(0, row), frame.cut(row, row + 1)])
        next(steps)
        sys.setprofile(count)
        next(steps)
        sys.setprofile(None)
        log.close()
    return len(set(files)), len(files)


def full_books() -> Iterator[Book]:
    """Yield books that together turn on every part of a desk."""
    limits = {"max_spread_bps": 5.0, "max_data_gap_s": 300, "max_slippage_bps": 40.0}
    rule, future = Code.of("rule.py", RULE), {"id": "F/USD@x", "kind": "future", "expiry": "2030-01-01T00:00:00Z"}
    for code, is_routed in ((rule, True), (replace(rule, files=()), False)):
        risk = {"manual_trades": not is_routed, "code": Code.of("risk.py", RISK_FILE)}
        sections = {
            "instruments": [{"id": "A/USD@x"}, {"id": "A/USD@y"}, future],
            "analysts": {"models": VOTERS, "screen": "trend"},
            "strategy": EXAMPLE["strategy"] | {"rule": code},
            "risk": risk | {"hours": {"x": {"sessions": ["09:00-17:00"]}}},
            "breakers": EXAMPLE["breakers"] | limits,
            "exits": {"trail_atr": 2.0},
            "execution": {"style": "twap", "route": is_routed},
            "rag": {},
            "lessons": {"learn": True},
        }
        yield parse_book(EXAMPLE | sections)


def _is_agent(thing: object) -> bool:
    """Return whether an object of `agents/` handles events or saves a state of its own."""
    kind = type(thing)
    return kind.__module__.startswith("quorum.agents") and any(hasattr(kind, each) for each in ("handlers", "snapshot"))


def _parts(thing: object) -> Iterable[object]:
    """Return the attributes, items or closure of an object."""
    if isinstance(thing, FunctionType):
        return thing.__closure__ or ()
    is_ours = type(thing).__module__.startswith("quorum.")
    is_container = isinstance(thing, dict | list | tuple | set | MethodType) or type(thing).__name__ in (
        "cell",
        "partial",
    )
    return gc.get_referents(thing) if is_ours or is_container else ()


def agents_held_by(holder: object) -> list[object]:
    """Return the agents that an object reaches without passing through another agent."""
    seen, pending, found = {id(holder)}, [holder], list[object]()
    while pending:
        for part in _parts(pending.pop()):
            if id(part) not in seen:
                seen.add(id(part))
                (found if _is_agent(part) else pending).append(part)
    return found


def references() -> int:
    """Return the number of pairs of agent classes in which the first holds the second."""
    desks = [Desk(book, REPLAY) for book in full_books()]
    agents = [agent for desk in desks for agent in agents_held_by(desk)]
    return len({(type(agent), type(other)) for agent in agents for other in agents_held_by(agent)})


def foreign_files() -> list[Path]:
    """Return the files of Quorum that were loaded from another checkout."""
    names = (getattr(module, "__file__", None) for name, module in sys.modules.items() if name.startswith("quorum."))
    return [path for path in map(Path, filter(None, names)) if not path.is_relative_to(PACKAGE)]


def main() -> None:
    """Print the figures."""
    book, example = reversing_book(1), parse_book(EXAMPLE)
    source = open_archive(ARCHIVE, example)
    figures = {
        "references": references(),
        "reversal_us": time_us(book, market_of(book)),
        "trade_us": time_us(example, list(source.frames()), list(archived_inputs(source))),
        "few_us": order_us(3),
        "many_us": order_us(1_000),
    }
    alone = parse_book(EXAMPLE | {"analysts": {}, "strategy": EXAMPLE["strategy"] | {"mode": "advisory"}})
    figures["files"], figures["calls"] = path_to_order(alone, market_of(alone)[1])
    if foreign := foreign_files():
        raise SystemExit(f"{foreign[0]} was loaded, but is not in {PACKAGE}; uninstall that checkout.")
    json.dump(figures, sys.stdout)


if __name__ == "__main__":
    main()
