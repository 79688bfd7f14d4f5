"""Checks on StockBench that news reaches the voters in time, and measures a question's tokens and processor time.

    python -m benchmarks.questions

A daily book with the default settings is asked about 20 stocks from 3 March to 30 June 2025. The opens come from the
dates of the price file, not from Quorum's calendar.
"""

import subprocess
import sys
from bisect import bisect_left
from collections import Counter
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from time import process_time
from zoneinfo import ZoneInfo

import orjson
import pyarrow.parquet as pq

from quorum.archive.reader.archive import open_archive
from quorum.books.files import load_book
from quorum.connectors.models.prompts import likely_tokens, render
from quorum.replay.backtest import Backtest, Data
from quorum.replay.warm_up import Past
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event, base_of
from quorum.schemas.events.decisions import NewsDiscarded
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import PricePart, QuestionAsked, TextPart
from tests.support.realdata import REAL_DATA

DATA = REAL_DATA / "stockbench"
BOOK = {
    "name": "dow",
    "archive": "archive",
    "instruments": [{"id": "*/USD@us", "calendar": "XNYS"}],
    "features": {"bar_s": 86_400},
    "strategy": {"rule": "none"},
    "models": {"reader": {"kind": "openai", "model_id": "gpt-4o-mini"}},
    "analysts": {"models": ["reader"]},
    "consensus": {"agree": 1},
    "on_unrecorded": "hold",
}


class Events(list[Event]):
    """A log in memory."""

    def journal(self, event: Event) -> None:
        """Keep an event."""
        self.append(event)

    derived = journal


def open_of(day: str) -> int:
    """Return 09:30 in New York on a date, in ns."""
    local = datetime.fromisoformat(f"{day}T09:30").replace(tzinfo=ZoneInfo("America/New_York"))
    return int(local.timestamp()) * NS_PER_S


def replayed(folder: Path) -> tuple[Events, float]:
    """Import the data into a folder, and replay it without answers. Return the events and the replay's CPU seconds."""
    for kind, file, *more in ("bars", "prices.parquet", "--instrument={symbol}/USD@us"), ("news", "news.jsonl.gz"):
        command = [sys.executable, "-m", "quorum.cli", "import", kind, str(DATA / file), *more]
        subprocess.run([*command, f"--into={folder / 'archive'}"], check=True, stdout=subprocess.DEVNULL)  # noqa: S603
    (folder / "book.yaml").write_bytes(orjson.dumps(BOOK))
    book = load_book(folder / "book.yaml")
    archive = folder / "archive"
    start = open_of("2025-02-28")
    events = Events()
    source = open_archive(archive, book, start, open_of("2025-07-01"))
    run = Backtest(book, Data.streamed(book, source, Past(archive, book, start)), sink=events)
    events += run.earlier_texts
    began = process_time()
    run.complete()
    return events, process_time() - began


def counted(events: list[Event]) -> Counter[str]:
    """Count what has become of the texts that were known at a question."""
    opens = sorted({open_of(str(day)[:10]) for day in pq.read_table(DATA / "prices.parquet")["date"].to_pylist()})
    counts = Counter[str]()
    waiting = dict[str, dict[str, int]]()
    for event in events:
        if isinstance(event, NewsPublished):
            waiting.setdefault(base_of(event.key), {})[event.id] = event.observed_at
        elif isinstance(event, NewsDiscarded):
            del waiting[base_of(event.key)][event.cause]
            counts[f"discarded as {event.reason}"] += 1
        elif isinstance(event, QuestionAsked):
            known = waiting.pop(base_of(event.instrument), {})
            stories = [part for part in event.prompt if isinstance(part, TextPart)]
            new = [part for part in stories if part.cites in known]
            fates = {
                "quoted": len(new),
                "in a quoted story": sum(part.retellings for part in new),
                "counted as left out": sum(x.texts_left_out for x in event.prompt if isinstance(x, PricePart)),
            }
            counts.update({"questions": 1, "texts known": len(known), **fates})
            counts["unaccounted for"] += abs(len(known) - sum(fates.values()))
            counts["quoted early, or again"] += len(stories) - len(new)
            last_open = opens[bisect_left(opens, event.observed_at) - 1]
            early = [last_open - at for at in known.values() if at < last_open]
            counts["a day late"] += sum(each >= 15 * NS_PER_MIN for each in early)
            counts["missed an open within 15 minutes"] += sum(each < 15 * NS_PER_MIN for each in early)
    return counts


def main() -> None:
    """Print the counts and the costs."""
    with TemporaryDirectory() as folder:
        events, replay_s = replayed(Path(folder))
    for name, count in counted(events).items():
        print(f"{name}: {count:,}")
    began = process_time()
    prompts = [render(each.requests()[0]) for each in events if isinstance(each, QuestionAsked)]
    render_s = process_time() - began
    count = len(prompts)
    print(f"estimated tokens per question: {sum(likely_tokens(x.system + x.user) for x in prompts) / count:,.0f}")
    print(f"CPU per question: {1e3 * replay_s / count:.1f} ms to replay, {1e3 * render_s / count:.1f} ms to render")


if __name__ == "__main__":
    main()
