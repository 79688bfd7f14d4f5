"""The file feed: partial lines, rotation, truncation and invalid rows."""

import asyncio
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.archive.import_report import NO_TEXT
from quorum.connectors.feeds.settings import FilesFeed
from quorum.connectors.feeds.tail import FileTail
from quorum.connectors.text_cleaning import content_id
from quorum.files.size_limits import MAX_LINE_BYTES
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.streams.workers.feeds import file_feed
from quorum.streams.workers.feeds.file_feed import Files
from tests.support.connectors.feeds.recorded_texts import START_NS
from tests.support.connectors.feeds.texts_told import RecordingSink, failure, running, since_of, until
from tests.support.error_codes import raises_code
from tests.support.importers.files.files import imported, rows, text_file
from tests.support.patience import PATIENCE_S

KEYS = {"BTC": ("bitcoin",), "ETH": ("ethereum",)}
NEWS: dict[str, Any] = {"source": "s", "key": "BTC"}


def row(title: str, second: float = 0, **others: Any) -> dict[str, Any]:
    return {"ts": START_NS // NS_PER_S + second, "title": title} | others


def lines(*records: dict[str, Any]) -> bytes:
    return b"".join(json.dumps(record).encode() + b"\n" for record in records)


def append(path: Path, data: bytes) -> None:
    with path.open("ab") as file:
        file.write(data)


async def reached(count: int, sink: RecordingSink, task: asyncio.Task[None]) -> None:
    await until(lambda: len(sink.events) >= count, task)


def followed(path: Path, *steps: Callable[[], int], count: int = 0, **settings: Any) -> RecordingSink:
    """Run a feed through steps and return its sink. Each step returns the number of events to wait for."""

    async def run() -> RecordingSink:
        sink = RecordingSink()
        feed = Files("files", FilesFeed(path=str(path), **(NEWS | settings)))
        async with running(feed, sink) as task:
            for step in steps:
                await reached(step(), sink, task)
            await reached(count, sink, task)
            await asyncio.sleep(0.1)
        return sink

    return asyncio.run(run())


def titles(sink: RecordingSink) -> list[str]:
    return [event.title for event in sink.events]


def test_emits_existing_and_appended_rows_once_their_line_is_complete(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    data = lines(row("a", 1), row("b", 2), row("c ☃", 3))
    path.write_bytes(data[:20])

    def all_by_bytes() -> int:
        for at in range(20, len(data) - 1):
            append(path, data[at : at + 1])
        return 2

    def the_end() -> int:
        append(path, b"\n")
        return 3

    sink = followed(path, all_by_bytes, the_end)
    assert titles(sink) == ["a", "b", "c ☃"]
    assert sink.refused == []


def test_a_followed_row_yields_the_same_event_as_an_import(tmp_path: Path) -> None:
    records = [
        row("T1", 1, text="x\u0007y", url="https://e.org/1", source="Reuters"),
        row("T2", 2),
        row("T" * 3_000, 3, symbol="ETH"),
    ]
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(*records))
    events = followed(path, count=3).events
    imported(
        text_file(tmp_path / "n.jsonl.gz", lines(*records).decode()),
        ImportSettings(kind="news", key="BTC", source="s", symbol="*"),
    )
    archived = rows(tmp_path / "archive", "news")
    for event, each in zip(events, archived, strict=True):
        del each["observed_at"]
        assert {name: getattr(event, name) for name in each} == each
    assert events[1].id == content_id("s", events[1].occurred_at, "T2")
    assert isinstance(events[0], NewsPublished)


@pytest.mark.parametrize("time", ["2023-03-01 10:00:00", "2023-03-01", "2023-03-01 10:00 JST"])
def test_a_followed_row_gets_the_same_zone_as_an_imported_one(tmp_path: Path, time: str) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines({"ts": time, "title": "T"}))
    (event,) = followed(path, count=1).events
    imported(path, ImportSettings(kind="news", key="BTC", source="s"))
    (archived,) = rows(tmp_path / "archive", "news")
    assert (event.id, event.occurred_at) == (archived["id"], archived["occurred_at"])


def test_csv_tweets_are_emitted_under_their_symbol(tmp_path: Path) -> None:
    path = tmp_path / "posts.csv"
    path.write_bytes(
        b"\xef\xbb\xbfcreated_at;tweet_id;symbol;user;tweet;followers\r\n"
        b'2024-01-02 10:00:00;9;BTC;ann;"up; or\r\n""down""";12\r\n'
        b'2024-01-02 10:00:00;9;ETH;ann;"up; or\r\n""down""";12\r\n'
    )
    events = followed(path, count=2, publish="tweets", key="", source="", tz="UTC").events
    assert [(event.id, event.key, event.author, event.followers) for event in events] == [
        ("9", "BTC", "ann", 12),
        ("9/ETH", "ETH", "ann", 12),
    ]
    assert isinstance(events[0], TweetPosted)
    assert events[0].text == 'up; or\r\n"down"'
    assert events[0].occurred_at == 1_704_189_600 * NS_PER_S


def test_rows_are_assigned_to_keys_by_keyword(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("Bitcoin and Ethereum", id="7"), row("Lunch"), row("Ethereum", 1)))
    sink = followed(path, count=3, keys=KEYS, key="")
    assert [(event.key, event.title) for event in sink.events] == [
        ("BTC", "Bitcoin and Ethereum"),
        ("ETH", "Bitcoin and Ethereum"),
        ("ETH", "Ethereum"),
    ]
    assert sink.events[1].id == f"{sink.events[0].id}/ETH"
    assert sink.skipped == {"no key": 1}


def test_a_row_that_lists_several_symbols_is_published_for_each(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("A merger", symbol="AAPL,MSFT"), row("Lunch", 1, symbol="MCD")))
    sink = followed(path, count=3, key="")
    assert [event.key for event in sink.events] == ["AAPL", "MSFT", "MCD"]
    assert len({event.id for event in sink.events}) == 3


def test_a_rotated_file_is_read_to_its_end(tmp_path: Path) -> None:
    folder = tmp_path / "in"
    folder.mkdir()
    path = folder / "news.jsonl"
    path.write_bytes(lines(row("a")))

    def rotate() -> int:
        append(path, lines(row("b", 1)))
        path.rename(folder / "news.jsonl.1")
        path.write_bytes(lines(row("c", 2)))
        return 3

    assert sorted(titles(followed(path, lambda: 1, rotate))) == ["a", "b", "c"]


def test_a_truncated_or_rewritten_file_is_read_again_with_the_same_ids(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("a", 1), row("b", 2)))

    def truncate() -> int:
        os.truncate(path, 0)
        append(path, lines(row("c", 3)))
        return 3

    def rewrite() -> int:
        """Replace the content with a longer one."""
        path.write_bytes(lines(row("a", 1), row("b", 2), row("d", 4)))
        return 6

    sink = followed(path, lambda: 2, truncate, rewrite)
    assert titles(sink) == ["a", "b", "c", "a", "b", "d"]
    assert sink.ids[3:5] == sink.ids[:2]
    assert len(set(sink.ids)) == 4


def test_a_rewrite_between_two_blocks_is_not_mistaken_for_growth(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("c", 3)))
    tail = FileTail(path)
    blocks = tail.blocks()
    assert next(blocks) == path.read_bytes()
    path.write_bytes(lines(row("a", 1), row("b", 2), row("d", 4)))
    assert list(blocks) == []
    assert tail.is_rewritten()
    assert list(tail.blocks()) == [path.read_bytes()]
    tail.close()


def test_a_restarted_feed_emits_the_same_ids_and_skips_old_rows(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("old", -7_200), row("a", 1), row("b", 2)))
    first = followed(path, count=3)

    async def again() -> RecordingSink:
        sink = RecordingSink()
        feed = Files("files", FilesFeed(path=str(path), **NEWS))
        async with running(feed, sink, since_of(NewsPublished, "BTC", START_NS)) as task:
            await until(lambda: len(sink.events) == 2, task)
            append(path, lines(row("late", -7_200)))  # an appended row is new, whatever its timestamp
            await until(lambda: len(sink.events) == 3, task)
        return sink

    second = asyncio.run(again())
    assert second.ids[:2] == first.ids[1:]
    assert titles(second)[2] == "late"
    assert second.skipped == {"already published": 1}


def test_follows_new_files_in_a_folder_and_ignores_other_types(tmp_path: Path) -> None:
    (tmp_path / "a.jsonl").write_bytes(lines(row("a")))
    (tmp_path / "notes.txt").write_bytes(lines(row("no")))

    def more() -> int:
        (tmp_path / "b.csv").write_bytes(b"ts,title\n2024-01-02,b\n")
        (tmp_path / "sub").mkdir()
        return 2

    def removed() -> int:
        (tmp_path / "a.jsonl").unlink()
        append(tmp_path / "b.csv", b"2024-01-03,c\n")
        return 3

    assert titles(followed(tmp_path, lambda: 1, more, removed)) == ["a", "b", "c"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bad", "why"),
    [
        (b"{", "not valid JSON"),
        (b"7", "not a JSON object"),
        (b"\xff\xfe", "not valid JSON"),
        (b"[" * 5_000, "not valid JSON"),
        (b'{"title": "t"}', "ts is empty"),
        (b'{"ts": 1704189600}', NO_TEXT),
        (b'{"ts": "soon", "title": "t"}', "cannot be read"),
        (b'{"ts": 1704189600, "title": null}', NO_TEXT),
        (b'{"ts": true, "title": "t"}', "cannot be read"),
    ],
)
def test_an_invalid_line_is_reported_with_its_file_and_line_number(tmp_path: Path, bad: bytes, why: str) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("a")) + bad + b"\n\n" + lines(row("b", 1)))
    sink = followed(path, count=2)
    assert titles(sink) == ["a", "b"]
    ((reason, _),) = sink.refused
    assert why in reason
    assert reason.startswith(f"{path}")
    assert ":2: " in reason


def test_invalid_csv_rows_are_reported_and_skipped(tmp_path: Path) -> None:
    path = tmp_path / "news.csv"
    path.write_bytes(b"ts,title\n2024-01-02,a\n2024-01-02\n2024-01-02,b,c\nsoon,e\n2024-01-02,d\n")
    sink = followed(path, count=2)
    assert titles(sink) == ["a", "d"]
    assert [(reason.partition(": ")[0], row) for reason, row in sink.refused] == [
        (f"{path}:3", "2024-01-02"),
        (f"{path}:4", "2024-01-02,b,c"),
        (f"{path}:5", "soon,e"),
    ]


def test_a_comment_and_an_inch_mark_cost_no_row(tmp_path: Path) -> None:
    path = tmp_path / "news.csv"
    path.write_bytes(b"# collected by hand, daily\n")

    def write_on() -> int:
        append(path, b'ts,title\n2024-01-02T10:00Z,A 32" screen\n2024-01-02T10:01Z,b\n')
        return 2

    sink = followed(path, write_on)
    assert (titles(sink), sink.refused) == (['A 32" screen', "b"], [])


def test_a_damaged_first_line_does_not_decide_the_format(tmp_path: Path) -> None:
    path = tmp_path / "news.log"
    path.write_bytes(b'tle": "the end of a row"}\n' + lines(row("a"), row("b", 1)))
    assert titles(followed(path, count=2)) == ["a", "b"]


def test_a_last_row_with_an_open_quote_is_published_after_a_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(file_feed, "OPEN_QUOTE_S", 0.0)
    path = tmp_path / "news.csv"
    path.write_bytes(b'ts,title\n2024-01-02T10:00Z,a\n2024-01-02T10:01Z,"Buy now\n')
    assert titles(followed(path, count=2)) == ["a", '"Buy now']


def test_rows_are_read_after_their_writer_has_changed_its_format(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(*(row("a", second) for second in range(30))))

    def write_on() -> int:
        append(path, lines({"published": "2024-01-02T10:00:00Z", "headline": "b"}))
        return 31

    assert titles(followed(path, lambda: 30, write_on))[-1] == "b"


def test_the_order_of_day_and_month_is_remembered_or_stated(tmp_path: Path) -> None:
    path = tmp_path / "news.csv"
    path.write_bytes(b"ts,title\n")
    append(path, b"02/03/2024 10:00,b\n")
    (stated,) = followed(path, count=1, tz="UTC", time_format="%d/%m/%Y %H:%M").events
    path.write_bytes(b"ts,title\n28/02/2024 10:00,a\n")

    def write_on() -> int:
        append(path, b"02/03/2024 10:00,b\n")
        return 2

    _, remembered = followed(path, lambda: 1, write_on, tz="UTC").events
    assert stated.occurred_at == remembered.occurred_at == 1_709_373_600 * NS_PER_S


@pytest.mark.parametrize("setting", [{"tz": "Mars/Olympus"}, {"encoding": "runes"}, {"encoding": "hex"}])
def test_a_setting_with_which_no_row_could_be_read_is_refused_at_the_start(setting: dict[str, str]) -> None:
    with raises_code(FeedError, "wrong_setting"):
        Files("files", FilesFeed(path="news.csv", **NEWS, **setting))


def test_an_overlong_line_is_reported_and_skipped(tmp_path: Path) -> None:
    path = tmp_path / "news.jsonl"
    path.write_bytes(lines(row("a"), row("x" * (MAX_LINE_BYTES + 2_000_000)), row("b", 1)))
    sink = followed(path, count=2)
    assert titles(sink) == ["a", "b"]
    assert [reason.partition(": ")[0] for reason, _ in sink.refused] == [f"{path}:2"]


def test_a_missing_file_is_an_error(tmp_path: Path) -> None:
    error = asyncio.run(failure(Files("files", FilesFeed(path=str(tmp_path / "none"), **NEWS))))
    assert "there is no such file or folder" in str(error)


def test_removing_the_followed_folder_is_an_error(tmp_path: Path) -> None:
    folder = tmp_path / "in"
    folder.mkdir()

    async def run() -> str:
        async with running(Files("files", FilesFeed(path=str(folder), **NEWS)), RecordingSink()) as task:
            await asyncio.sleep(0.2)
            folder.rmdir()
            with pytest.raises(FeedError) as raised:
                await asyncio.wait_for(task, PATIENCE_S)
            return str(raised.value)

    assert str(folder) in asyncio.run(run())


def test_rejects_a_folder_with_too_many_files(tmp_path: Path) -> None:
    for n in range(501):
        (tmp_path / f"{n}.csv").touch()
    error = asyncio.run(failure(Files("files", FilesFeed(path=str(tmp_path), **NEWS))))
    assert "contains 501 files, but at most 500 are followed" in str(error)


def test_rejects_settings_with_both_keys_and_key() -> None:
    with pytest.raises(msgspec.ValidationError, match="set keys or key, not both"):
        msgspec.convert({"kind": "files", "path": "x", "key": "BTC", "keys": {"BTC": ["btc"]}}, FilesFeed)
