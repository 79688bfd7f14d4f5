"""Law: the same rows give the same events and orders as a frame, an imported file, a lake, a followed file or a post.

The intended differences are in docs/concepts.md#where-the-ways-differ.
"""

import csv
import json
from datetime import UTC, datetime, timedelta, timezone
from itertools import batched, pairwise
from pathlib import Path
from random import Random

import pytest

import quorum
from quorum.connectors.text_times import text_known_at
from quorum.runs.replay_inputs import Replayed
from quorum.schemas.codec import encode
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.texts import NewsPublished
from tests.support.cli.commands import quorum as command
from tests.support.error_codes import raises_code
from tests.support.importers.files.files import rows as stored_rows
from tests.support.laws.drawn import SERIES, book_of, market_of, outcome_of, write_archive, write_files
from tests.support.laws.same_rows import SAVINGS, Clock, contents, events_in, followed, posted, write_lake
from tests.support.system.bugs import Bug, planted
from tests.support.tiers import sized

pytestmark = [pytest.mark.filterwarnings("ignore::quorum.CaveatWarning"), pytest.mark.unaudited]

BUGS = {
    "feed-ends-a-row-within-quotes": Bug(
        "", 0, "importers.files.csv_quotes", "is_open = is_growing and", "is_open = False and"
    ),
    "feed-reads-the-titles": Bug(
        "", 0, "importers.files.growing_rows", "max(head_lines + 1 - self._next_line, 0)", "int(self._next_line == 1)"
    ),
    "webhook-takes-utc": Bug("", 0, "connectors.feeds.webhook", "at, self._settings.tz)", 'at, "UTC")'),
    "frames-double-a-currency": Bug("", 0, "importers.files.symbols", 'if "/" in symbol and', "if not symbol and"),
}

# Texts

TITLES = (
    "Miners sell more coins as fees fall",
    'A shop sells a 27" screen for coins',
    'The chief says "buy", and then "hold"',
    '"Sell everything, says a trader',
    "Zürich börse öffnet höher für Käufer",
    "Profits rise; costs fall, and shares jump",
    "A first line of the story\nand a second line, after it",
    "Up 5% in 2024: what's next for #crypto",
    "R&D spending at AT&T is up",
)
TIME_STYLES = {
    "utc": lambda at: f"{at:%Y-%m-%dT%H:%M:%S}Z",
    "offset": lambda at: at.astimezone(timezone(timedelta(hours=9))).isoformat(),
    "no-zone": lambda at: f"{at:%Y-%m-%d %H:%M:%S}",
    "date": lambda at: f"{at:%Y-%m-%d}",
    "unix": lambda at: str(int(at.timestamp())),
    "german": lambda at: f"{at:%d.%m.%Y %H:%M}",
}
ISO_STYLES = ("utc", "offset", "no-zone", "date")
TEXT_FIELDS = ("occurred_at", "id", "key", "source", "title", "text", "url")


def drawn_texts(random: Random, style: str) -> list[list[str]]:
    """Draw the cells of a file of headlines, over a night in which New York's clocks change."""
    at = random.choice((datetime(2023, 3, 11, 20, tzinfo=UTC), datetime(2023, 11, 4, 20, tzinfo=UTC)))
    cells = [["published_at", "title", "source", "url"]]
    for number, title in enumerate(random.sample(TITLES, len(TITLES))):
        at += timedelta(minutes=random.randint(20, 160))
        url = random.choice(("", f"https://example.org/{number}"))
        cells.append([TIME_STYLES[style](at), title, random.choice(("wire", "paper")), url])
    return cells


def comparable(texts):
    return sorted(tuple(text[name] for name in TEXT_FIELDS) for text in texts)


def imported_texts(data: bytes, folder: Path, zone: str):
    folder.mkdir()
    (folder / "news.csv").write_bytes(data)
    options = ["--key", "BTC", "--into", folder / "archive", *(["--tz", zone] if zone else [])]
    result = command("import", "news", folder / "news.csv", *options)
    assert result.code == 0, result
    return comparable(stored_rows(folder / "archive", "news"))


def check_texts(seed: int, saving: str, style: str, folder: Path):
    random = Random(seed)
    cells = drawn_texts(random, style)
    zone = random.choice(("", "Europe/Berlin")) if style in ("no-zone", "date", "german") else ""
    expected = imported_texts(SAVINGS["plain"](cells), folder / "plain", zone)
    assert len(expected) == len(TITLES)

    data = SAVINGS[saving](cells)
    assert imported_texts(data, folder / "saved", zone) == expected

    # The writer may stop anywhere, also within a character. It always stops at the line break within a title.
    cuts = {0, len(data), *random.sample(range(len(data)), 8), *(n + 1 for n, byte in enumerate(data) if byte == 10)}
    pieces = [data[start:end] for start, end in pairwise(sorted(cuts))]
    feed = followed(folder / "news.csv", pieces, Clock(), key="BTC", tz=zone)
    assert (comparable(contents(feed.events)), feed.refused) == (expected, [])

    if style in ISO_STYLES:
        bodies = [json.dumps(dict(zip(cells[0], row, strict=True), key="BTC")).encode() for row in cells[1:]]
        webhook = posted(bodies, Clock(), keys={"BTC": ("bitcoin",)}, tz=zone)
        assert comparable(contents(webhook.events)) == expected


@pytest.mark.parametrize("seed", range(sized(len(SAVINGS), nightly=20 * len(SAVINGS))))
def test_texts_are_the_same_imported_followed_or_posted(seed, tmp_path):
    saving = [*SAVINGS][seed % len(SAVINGS)]
    style = [*TIME_STYLES][(seed + seed // 18) % len(TIME_STYLES)]
    check_texts(seed, saving, style, tmp_path)


@pytest.mark.parametrize("bug", [name for name in BUGS if not name.startswith("frames")])
def test_finds_a_way_that_reads_texts_otherwise(bug, tmp_path):
    with planted(bug, BUGS), pytest.raises(AssertionError):
        check_texts(0, "commented", "no-zone", tmp_path)


@pytest.mark.parametrize(
    ("zone", "day"),
    [("America/New_York", "2023-03-12"), ("America/New_York", "2023-11-05"), ("America/Sao_Paulo", "2018-11-04")],
)
def test_a_time_around_a_change_of_the_clocks_does_not_depend_on_the_other_rows(zone, day, tmp_path):
    times = [datetime.fromisoformat(day) + timedelta(minutes=minutes) for minutes in range(-50, 230, 20)]
    Random(day).shuffle(times)
    cells = [["time", "title"], *([str(at), f"{TITLES[0]} at {at}"] for at in times)]
    imported = imported_texts(SAVINGS["plain"](cells), tmp_path / "file", zone)
    assert [text[0] for text in imported] == sorted(text_known_at(str(at), zone) for at in times)


DAMAGED = (
    b'TIME,"A quotation that never ends,wire',
    b'TIME,Inches 27",wire',
    b'TIME,"Closed" too early,wire',
    b'"',
    b'""",,"',
    b"TIME,One, field, too many,wire",
    b"TIME",
    b"yesterday,No time at all,wire",
    b"9999-99-99T99:99:99Z,No such time,wire",
    b"13/13/2024 10:00,No such day,wire",
    b"1e400,Too large a time,wire",
    b"TIME,,wire",
    b"TIME,Broken \xff\xfe bytes,wire",
    b"\x00\x00\x00\x00",
    b"\x1f\x8b\x08\x00\x9c\xd3\x01",
    b"# page 2",
    b"time,title,source",
    b"time;title",
    b'{"time": "TIME", "title": ["a list"], "source": 7}',
    b'{"time": {"a": 1}, "title": "\\ud800"}',
    b'{"time": "TIME", "title": "Cut sho',
    b"[" * 2_000,
)


@pytest.mark.parametrize("seed", range(sized(4, nightly=200)))
def test_no_damaged_row_costs_a_followed_file_another(seed, tmp_path):
    random = Random(seed)
    cells = [["time", "title", "source"]]
    cells += [[f"2024-01-02T10:{minute:02}:00Z", f"{TITLES[0]} für {minute}", "wire"] for minute in range(12)]
    is_json = seed % 4 == 3
    lines = SAVINGS["json-lines" if is_json else "plain"](cells).splitlines(keepends=True)
    for damaged in random.sample(DAMAGED, 8):
        lines.insert(random.randrange(1, len(lines)), damaged.replace(b"TIME", b"2024-01-02T11:00:00Z") + b"\n")
    pieces = [b"".join(piece) for piece in batched(lines, random.choice((1, 1, 3, 50)), strict=False)]

    feed = followed(tmp_path / "news.csv", pieces, Clock(), key="BTC")
    good = [title for _, title, _ in cells[1:]]
    assert [event.title for event in feed.events if event.title in good] == good


# Markets and orders


def saved_archive(market, saving: str, folder: Path) -> Path:
    """Import a market's files after a program has opened and saved them."""
    for kind, path, *options in write_files(market, folder / "files"):
        with path.open(newline="") as file:
            cells = list(csv.reader(file))
        path.write_bytes(SAVINGS[saving](cells))
        result = command("import", kind, path, *options, "--into", folder / "archive", "--yes")
        assert result.code == 0, result
    return folder / "archive"


def recorded_lake(market, events, folder: Path) -> Path:
    """Return the lake of a live book that got each bar from a webhook, and each text from a file, when it was known."""
    clock = Clock()
    bars = [event for event in events if isinstance(event, BarClosed)]
    received = posted(map(encode, bars), clock, publish=("bars",), instruments=tuple(market.ids)).events

    def lines():
        header, *rows = (folder / "archive-files" / "news.csv").read_bytes().splitlines(keepends=True)
        yield header
        texts = [event for event in events if isinstance(event, NewsPublished)]
        for row, text in zip(rows, texts, strict=True):
            clock.now = text.observed_at
            yield row

    if market.texts is not None:
        received += followed(folder / "news.csv", lines(), clock).events
    others = [event for event in events if not isinstance(event, BarClosed | NewsPublished)]
    return write_lake([*received, *others], folder / "lake")


def check_frames(market, book, expected):
    series = None if market.series is None else {SERIES: market.series}
    run = quorum.backtest(book, bars=market.bars, series=series)
    events = events_in(Path(Replayed.read(run.folder).archive), run.book)
    assert (contents(events), outcome_of(run)) == expected


def check_market(seed: int, folder: Path):
    market = market_of(seed)
    book = book_of(market)
    archive = write_archive(market, folder / "archive")
    run = quorum.backtest(book, archive=archive, report=False)
    events = events_in(archive, run.book)
    expected = contents(events), outcome_of(run)

    # For the lake.
    lots = [str(instrument.lot_size) for instrument in run.book.instruments]
    book["instruments"] = [entry | {"lot_size": lot} for entry, lot in zip(book["instruments"], lots, strict=True)]

    saving = [*SAVINGS][1 + seed % (len(SAVINGS) - 1)]
    for other in saved_archive(market, saving, folder / "saved"), recorded_lake(market, events, folder):
        assert contents(events_in(other, run.book)) == expected[0], other
        assert outcome_of(quorum.backtest(book, archive=other, report=False)) == expected[1], other

    if market.texts is None:  # a frame has none
        check_frames(market, book, expected)


@pytest.mark.parametrize("seed", sized((1, 9, 22, 44), nightly=range(120)))
def test_a_market_trades_alike_from_a_frame_a_file_or_a_lake(seed, tmp_path):
    check_market(seed, tmp_path)


def test_finds_a_frame_that_names_its_instruments_otherwise(tmp_path):
    market = market_of(109, is_daily=False, instruments=2, has_texts=False)
    with planted("frames-double-a-currency", BUGS), raises_code(quorum.QuorumError, "no_market_data"):
        check_frames(market, book_of(market), expected=None)
