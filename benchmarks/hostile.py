"""Run hostile markets from seeds, and check every log against the risk invariants.

`python -m benchmarks.hostile --mixed --runs 5000` prints violations with their seeds. `--with "exits breakers"` names
options instead, or besides. `--seed N --runs 1 --show` prints every event of one run. Exits with status 1 if an
invariant was broken.
"""

import argparse
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from rich.console import Console
from rich.progress import track
from rich.table import Table

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.events.accounting import OutcomeMeasured, PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.events.verdicts import QuestionAsked
from tests.support.simulation.accounts import Violation
from tests.support.simulation.harness import check_seed
from tests.support.simulation.hostile import Run
from tests.support.simulation.options import OPTIONS, mixed_options

SHOWN_SEEDS = 5
ENVELOPE = frozenset(("id", "key", "occurred_at", "observed_at", "book", "seq", "cause", "v", "approval"))
NOT_PRINTED = (ClockTicked, QuestionAsked, OutcomeMeasured)
MARKET = (BarClosed, TradeTicked, QuoteTicked)


def counted(events: Sequence[Event]) -> Iterator[str]:
    """Yield the summary column of each event that is counted."""
    stops: set[str] = set()
    held: dict[str, int] = {}
    for event in events:
        if isinstance(event, OrderRequested) and event.role == "stop":
            stops.add(event.id)
        elif isinstance(event, OrderFilled):
            yield "fills"
            if event.order in stops:
                stops.discard(event.order)
                yield "stops hit"
        elif isinstance(event, BreakerTripped):
            yield "breakers tripped"
        elif isinstance(event, BookChanged):
            yield "changes"
        elif isinstance(event, BookChangeRefused):
            yield "refused"
        elif isinstance(event, PositionChanged):
            sign = (event.quantity > 0) - (event.quantity < 0)
            if held.get(event.instrument, 0) * sign < 0:
                yield "reversals"
            held[event.instrument] = sign or held.get(event.instrument, 0)  # a reversal passes through flat


def described(event: Event) -> str:
    """Format an event as one line with its time, type and fields."""
    at = datetime.fromtimestamp(event.observed_at / NS_PER_S, UTC)
    fields = (name for name in event.__struct_fields__ if name not in ENVELOPE)
    default = dict(zip(reversed(event.__struct_fields__), reversed(event.__struct_defaults__), strict=False))
    values = {name: getattr(event, name) for name in fields}
    shown = " ".join(f"{name}={value}" for name, value in values.items() if value != default.get(name, ...))
    late = event.observed_at - event.occurred_at
    return f"{at:%m-%d %H:%M:%S.%f} {event.id[:6]:6} {type(event).__name__} {event.key} {shown}" + (
        f" (occurred {late / NS_PER_S:g} s before)" if late else ""
    )


def show(finished: Run, found: Sequence[Violation]) -> None:
    """Print every event of a run, with each violation at its time."""
    print(*finished.scenario.options)
    print(encode(finished.scenario.book).decode())
    waiting = list(reversed(found))
    for event in finished.events:
        while waiting and waiting[-1].at < event.observed_at:
            broken = waiting.pop()
            print(f">>> {broken.kind}, {broken.instrument}: {broken.text}")
        if not isinstance(event, NOT_PRINTED):
            print(described(event))
    for broken in reversed(waiting):
        print(f">>> {broken.kind}, {broken.instrument}: {broken.text}")


def main() -> None:
    """Replay the seeds and print a summary."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1, help="seed of the first run; each further run uses the next")
    parser.add_argument("--with", dest="options", default="", help=f"any of: {' '.join(OPTIONS)}")
    parser.add_argument("--mixed", action="store_true", help="let each seed draw more options")
    parser.add_argument("--show", action="store_true", help="print every event of each run")
    arguments = parser.parse_args()
    if unknown := set(arguments.options.split()) - OPTIONS.keys():
        parser.error(f"there is no option {min(unknown)}; --help lists them")
    console = Console(width=120)
    counts: Counter[str] = Counter()
    broken: dict[str, list[tuple[int, Violation]]] = defaultdict(list)
    for seed in track(
        range(arguments.seed, arguments.seed + arguments.runs), "replaying", console=Console(stderr=True)
    ):
        options = mixed_options(seed, arguments.options) if arguments.mixed else arguments.options
        finished, found = check_seed(seed, options)
        counts.update(counted(finished.events))
        if arguments.show:
            show(finished, found)
        for violation in found:
            broken[violation.kind].append((seed, violation))
    names = "fills", "reversals", "stops hit", "breakers tripped", "changes", "refused"
    table = Table("runs", *names)
    table.add_row(f"{arguments.runs:,}", *(f"{counts[name]:,}" for name in names))
    console.print(table)
    table = Table("broken promise", "times", "runs", "seeds", "the first")
    for kind, found_ones in sorted(broken.items()):
        seeds = list(dict.fromkeys(seed for seed, _ in found_ones))
        shown = " ".join(map(str, seeds[:SHOWN_SEEDS])) + (" …" if len(seeds) > SHOWN_SEEDS else "")
        first = found_ones[0][1]
        table.add_row(kind, f"{len(found_ones):,}", f"{len(seeds):,}", shown, f"{first.instrument} {first.text}")
    console.print(table if broken else "all promises were kept")
    sys.exit(1 if broken else 0)


if __name__ == "__main__":
    main()
