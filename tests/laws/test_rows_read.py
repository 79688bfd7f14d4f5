"""A run depends on its book and the rows that it read: not on how much it logs, nor on what else the archive gains."""

import json
from dataclasses import replace
from datetime import UTC, date, datetime, time, timedelta
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest
import yaml

import quorum
from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.row_tally import ChangedRowsError
from quorum.projection.timeline.run_loader import read_timeline
from quorum.replay.audit.run import audit
from quorum.replay.difference.changes import WhatIfChange
from quorum.replay.difference.sweep_row import RowReplay
from quorum.replay.difference.whatif import replay_changed
from quorum.replay.frictions.table import frictions_of
from quorum.reports.pages.compare import Finished
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import DivergedError
from tests.support.cli.commands import quorum as command
from tests.support.laws.drawn import Market, book_of, market_of, outcome_of, write_archive, write_files
from tests.support.system.bugs import Bug, planted
from tests.support.tiers import sized

pytestmark = [pytest.mark.filterwarnings("ignore::quorum.research.backtest.CaveatWarning"), pytest.mark.unaudited]

FIGURES = ("start", "end", "days", "start_equity", "end_equity", "pessimistic_return_pct", "stopped", "overnight")
"""What the summary of every run has, whatever it has logged."""
BUGS = {
    "interest-is-return": Bug("", 0, "reports.measures.tally", "in self._of_equity[type(event)]:", "in ():"),
    "later-rows-count": Bug(
        "", 0, "archive.reader.archive", "prices_until=min(end_ns, covered.prices_until)", "prices_until=end_ns"
    ),
    "new-subjects-count": Bug("", 0, "archive.reader.archive", "if self._covered.text_keys is None:", "if True:"),
}


def replayed(book: dict[str, Any], archive: Path, out: Path, *options: str) -> dict[str, Any]:
    """Backtest a book from the command line, and return its summary."""
    path = archive.with_name("book.yaml")
    path.write_text(yaml.safe_dump(book | {"archive": archive.name}))
    result = command("replay", path, "--out", out, *options)
    assert result.code == 0, result
    return json.loads((out / "summary.json").read_text())


def check_logs(seed: int, folder: Path) -> None:
    market = market_of(seed)
    book = book_of(market, having=["costs"])
    book.setdefault("venue", {})["interest"] = {"USD": {"credit_pct": 5}}
    archive = write_archive(market, folder / "archive")

    full = replayed(book, archive, folder / "full")
    unreported = replayed(book, archive, folder / "unreported", "--no-report")
    decisions = replayed(book, archive, folder / "decisions", "--no-report", "--log", "decisions")
    unlogged = replayed(book, archive, folder / "unlogged", "--no-report", "--log", "none")

    assert unreported | {"timing": {}} == full | {"timing": {}}
    assert outcome_of(folder / "decisions") == outcome_of(folder / "full")
    assert decisions["buy_and_hold"] == full["buy_and_hold"]
    assert unlogged["fills"] == full["metrics"]["fills"]
    for summary in (decisions, unlogged):
        assert [summary.get(name) for name in FIGURES] == [full.get(name) for name in FIGURES]


@pytest.mark.parametrize("seed", range(sized(3, nightly=150)))
def test_how_much_is_logged_changes_no_figure(seed: int, tmp_path: Path) -> None:
    check_logs(seed, tmp_path)


def with_dividends(market: Market) -> Market:
    """Return a market whose stocks state a dividend every 40 days, so that a longer file renames their actions."""
    if not market.is_daily:
        return market
    dividends = pa.array([0.25 * (row % 40 == 20) for row in range(len(market.labels))])
    return replace(
        market, bars={name: bars.append_column("dividends", dividends) for name, bars in market.bars.items()}
    )


def between(market: Market, first: float, last: float) -> Market:
    """Return the part of a market from one share of its bars to another."""
    labels = market.labels
    lo = int(first * len(labels))
    hi = int(last * len(labels))
    since, until = (
        at if isinstance(at, datetime) else datetime.combine(at, time(), UTC) for at in (labels[lo], labels[hi - 1])
    )
    until += timedelta(minutes=market.bar_min)

    def cut(table: pa.Table | None, start: datetime) -> pa.Table | None:
        return table and table.filter([start <= at < until for at in table["time"].to_pylist()])

    bars = {name: table.slice(lo, hi - lo) for name, table in market.bars.items()}
    return replace(market, bars=bars, texts=cut(market.texts, since), series=cut(market.series, since))


def unrelated(market: Market, *, is_daily: bool) -> Market:
    """Return a market of another instrument, with texts and a series, that begins earlier and ends later."""
    other = market_of(market.seed + 1000, is_daily=is_daily, instruments=1, has_texts=True, has_series=True)
    (bars,) = other.bars.values()
    first = datetime.combine(date.fromisoformat(market.day_at(0)), time(), UTC) - timedelta(
        3 if market.is_daily else 30
    )
    if is_daily:
        days = (first.date() + timedelta(number) for number in range(2 * len(bars)))
        labels: list[Any] = [day for day in days if day.weekday() < 5][: len(bars)]
    else:
        labels = [first + timedelta(days=5, hours=number) for number in range(len(bars))]
    assert other.texts is not None
    count = len(other.texts)
    texts = other.texts.set_column(0, "time", pa.array([first + timedelta(hours=17 * n) for n in range(count)]))
    texts = texts.set_column(1, "symbol", pa.array(["ZETA"] * count))
    texts = texts.set_column(3, "title", pa.array([f"ZETA opens plant number {n}" for n in range(count)]))
    name = "ZETA" if is_daily else "XRP/USD"
    return replace(
        other, bars={name: bars.set_column(0, bars.column_names[0], pa.array(labels))}, texts=texts, series=None
    )


def add(market: Market, archive: Path, name: str) -> None:
    """Import a market into an archive from files in a folder of its own."""
    for arguments in write_files(market, archive.with_name(name)):
        result = command("import", *arguments, "--into", archive, "--yes")
        assert result.code == 0, result


def seen_again(run: Path, out: Path) -> list[Any]:
    """Return what an audit, the chart, the frictions and a what-if make of a stored run."""
    audited = audit(run)
    timeline = read_timeline(run)
    candles = {name: market.times.tolist() for name, market in timeline.market.items()}
    comparison = replay_changed(run, WhatIfChange(settings={"venue.taker_bps": 7}), out)
    changed = Finished.read(out).summary
    figures = changed.start, changed.end, changed.buy_and_hold, [caveat.code for caveat in changed.caveat_records]
    return [audited.journal_entries, timeline.caveats, candles, comparison.caveats, outcome_of(out), figures]


def check_growth(seed: int, folder: Path) -> None:
    whole = with_dividends(market_of(seed))
    known = between(whole, Random(seed).choice((0, 0.1)), 0.8)
    if len(known.bars) > 1 and whole.is_daily and seed % 2:  # one stock's prices end early, for good
        name, bars = list(known.bars.items())[-1]
        known = replace(known, bars=known.bars | {name: bars.slice(0, len(bars) - 30)})
        whole = replace(whole, bars=whole.bars | {name: known.bars[name]})
    book = book_of(known)
    archive = write_archive(known, folder / "archive")
    run = folder / "run"
    summary = replayed(book, archive, run, "--no-report")
    before = seen_again(run, folder / "before")

    # A new run does not notice other instruments, and neither does the stored one.
    add(unrelated(known, is_daily=True), archive, "daily")
    add(unrelated(known, is_daily=False), archive, "hourly")
    again = replayed(book, archive, folder / "again", "--no-report")
    assert outcome_of(folder / "again") == outcome_of(run)
    assert [again.get(name) for name in (*FIGURES, "buy_and_hold")] == [
        summary.get(name) for name in (*FIGURES, "buy_and_hold")
    ]

    # The files of its own instruments are replaced by longer ones.
    write_archive(whole, archive)
    assert seen_again(run, folder / "after") == before
    if seed % 3 == 0:
        assert frictions_of(Finished.read(run)).rows


@pytest.mark.parametrize("seed", range(sized(4, nightly=150)))
def test_a_run_stays_the_same_when_its_archive_gains_other_or_later_rows(seed: int, tmp_path: Path) -> None:
    check_growth(seed, tmp_path)


@pytest.mark.parametrize(
    ("bug", "check", "seed"),
    [
        ("interest-is-return", check_logs, 0),
        ("later-rows-count", check_growth, 0),
        ("new-subjects-count", check_growth, 0),
    ],
)
def test_the_law_catches_a_planted_bug(bug: str, check: Any, seed: int, tmp_path: Path) -> None:
    with planted(bug, BUGS), pytest.raises((AssertionError, DivergedError, ChangedRowsError)):
        check(seed, tmp_path)


def test_an_archive_spans_only_the_books_own_prices(tmp_path: Path) -> None:
    market = market_of(0, is_daily=True, instruments=1, has_texts=False)
    archive = write_archive(between(market, 0.3, 0.6), tmp_path / "archive")
    book = parse_book({"name": "own", "instruments": [{"id": market.ids[0]}]})
    span = open_archive(archive, book).span
    add(unrelated(market, is_daily=True), archive, "daily")
    assert open_archive(archive, book).span == span


def with_other_volume(market: Market, share: float) -> Market:
    """Return a market in which one bar of the last instrument has another volume, which changes no decision."""
    name, bars = list(market.bars.items())[-1]
    volumes = bars["volume"].to_pylist()
    volumes[int(share * len(volumes))] += 1
    return replace(market, bars=market.bars | {name: bars.set_column(5, "volume", pa.array(volumes))})


def test_a_changed_row_that_was_read_is_named(tmp_path: Path) -> None:
    market = market_of(1, is_daily=True, instruments=2, has_texts=False)
    archive = write_archive(market, tmp_path / "archive")
    run = quorum.backtest(book_of(market, without=["period"]), archive=archive, out=tmp_path / "run", report=False)
    write_archive(with_other_volume(market, 0.5), archive)

    with pytest.raises(ChangedRowsError) as refused:
        replay_changed(run.folder, WhatIfChange(), tmp_path / "changed")
    with pytest.raises(DivergedError) as diverged:
        audit(run.folder)
    assert refused.value.facts["changed"] == diverged.value.facts["changed"] == [("bars", "BOLT@drawn")]
    assert len(read_timeline(run.folder).caveats) == len(run.summary.caveats) + 1
    assert audit(run.folder, archive_changed=True).journal_entries


@pytest.mark.parametrize("is_daily", [True, False])
def test_a_row_of_a_sweep_is_replayed_over_the_sweeps_own_period(is_daily: bool, tmp_path: Path) -> None:
    whole = with_dividends(market_of(2, is_daily=is_daily, instruments=1, has_texts=True))
    known = between(whole, 0.1, 0.7)
    archive = write_archive(known, tmp_path / "archive")
    book = tmp_path / "book.yaml"
    book.write_text(yaml.safe_dump(book_of(known, without=["period"]) | {"archive": "archive"}))
    sweep = tmp_path / "sweep"
    assert command("sweep", book, "--vary", "venue.taker_bps=1,9", "--workers", "1", "--out", sweep).code == 0

    write_archive(whole, archive)
    opened = command("replay", sweep, "--row", "2", "--out", tmp_path / "row")
    assert opened.code == 0, opened

    write_archive(with_other_volume(whole, 0.5), archive)
    with pytest.raises(ChangedRowsError) as refused:
        RowReplay.of(sweep, 1, tmp_path / "other")
    assert refused.value.facts["changed"] == [("bars", whole.ids[0])]
