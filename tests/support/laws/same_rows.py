"""The ways by which the same rows can reach a book: files as programs save them, feeds, and a lake."""

import asyncio
import csv
import io
import json
import os
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from msgspec import structs

from quorum.archive.reader.archive import open_archive
from quorum.connectors.feeds.settings import FilesFeed, WebhookFeed
from quorum.connectors.feeds.webhook import WebhookServer
from quorum.connectors.store.protocol import FolderStore
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.workers.feeds import file_feed
from tests.support.connectors.feeds.texts_told import RecordingSink
from tests.support.lake.lakes import fill, kafka_record

type Cells = Sequence[Sequence[str]]
"""A header and rows."""


class Saving(NamedTuple):
    """How a program writes a table."""

    separator: str = ","
    line_end: str = "\n"
    encoding: str = "utf-8"
    quoting: Any = csv.QUOTE_MINIMAL
    above: str = ""
    decimal: str = "."

    def __call__(self, cells: Cells) -> bytes:
        text = io.StringIO()
        writer = csv.writer(text, delimiter=self.separator, lineterminator=self.line_end, quoting=self.quoting)
        for row in cells:
            writer.writerow(cell.replace(".", self.decimal) if _is_number(cell) else cell for cell in row)
        return (self.above + text.getvalue()).encode(self.encoding)


def _is_number(cell: str) -> bool:
    return cell.removeprefix("-").replace(".", "", 1).isdigit()


def _by_hand(cells: Cells) -> bytes:
    """Quote only what has a separator or a line break, as a script without a CSV library does."""

    def quoted(cell: str) -> str:
        return '"' + cell.replace('"', '""') + '"' if "," in cell or "\n" in cell else cell

    return "".join(",".join(map(quoted, row)) + "\n" for row in cells).encode()


def _json_lines(cells: Cells) -> bytes:
    header, *rows = cells
    return "".join(json.dumps(dict(zip(header, row, strict=True))) + "\n" for row in rows).encode()


SAVINGS: dict[str, Callable[[Cells], bytes]] = {
    "plain": Saving(),
    "excel": Saving(line_end="\r\n", encoding="utf-8-sig"),
    "german-excel": Saving(";", "\r\n", "cp1252", decimal=","),
    "unicode-text": Saving("\t", "\r\n", "utf-16"),
    "powershell": Saving(line_end="\r\n", encoding="utf-16", quoting=csv.QUOTE_ALL, above="#TYPE Row\r\n"),
    "old-mac": Saving(line_end="\r"),
    "commented": Saving(above="# written by a script, do not edit\n\n"),
    "by-hand": _by_hand,
    "json-lines": _json_lines,
}


class Clock:
    """The time of a feed, which a test sets. At first it is so late that no text is from the future."""

    now = LATEST_NS - 1

    def __call__(self) -> int:
        return self.now


def followed(path: Path, pieces: Iterable[bytes], clock: Clock, **settings: Any) -> RecordingSink:
    """Append pieces to a new file, and let a feed of files read each. No time passes for an open quotation mark."""
    sink = RecordingSink(clock)
    feed = file_feed.Files("files", FilesFeed(path=str(path), **settings))

    async def follow() -> None:
        files: dict[Any, Any] = {}
        with path.open("xb", buffering=0) as file, patch.object(file_feed, "OPEN_QUOTE_S", float("inf")):
            for piece in pieces:
                file.write(piece)
                await feed._publish_appended(sink, files, [path], is_first_read=False)
        await feed._publish_appended(sink, files, [], is_first_read=False)

    asyncio.run(follow())
    return sink


def posted(bodies: Iterable[bytes], clock: Clock, **settings: Any) -> RecordingSink:
    """Hand the bodies of requests to a webhook."""
    sink = RecordingSink(clock)
    with patch.dict(os.environ, QUORUM_WEBHOOK_SECRET="a secret of the test's own"):
        webhook = WebhookServer("hook", WebhookFeed(**settings))
    for body in bodies:
        webhook._process(body, sink)
    return sink


def write_lake(events: Iterable[Event], folder: Path) -> Path:
    """Write events to a lake as an archiver does, and return its folder."""
    by_topic = defaultdict(list)
    for event in sorted(events, key=lambda event: event.observed_at):
        by_topic[TOPIC_OF[type(event)]].append(event)
    for topic, of_topic in by_topic.items():
        records = [kafka_record(offset, event) for offset, event in enumerate(of_topic)]
        fill(FolderStore(folder), topic, 0, [(0, len(records), records)])
    return folder


def events_in(archive: Path, book: Book) -> list[Event]:
    """Return the bars, texts and series that a book reads from an archive or a lake."""
    source = open_archive(archive, book)
    bars = [frame.event(row, "", 0) for frame in source.frames() for row in range(len(frame))]
    return [*bars, *source.texts(), *source.series()]


def contents(events: Iterable[Event]) -> list[dict[str, Any]]:
    """Return the fields of events in a fixed order, so that two ways can be compared."""
    ordered = sorted(events, key=lambda event: (type(event).__name__, event.occurred_at, event.key, event.id))
    return list(map(structs.asdict, ordered))
