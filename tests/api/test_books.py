"""The routes that show a finished run: its state at any moment, its events, its chart, and the reasons."""

import os
import shutil
from decimal import Decimal
from functools import cache
from itertools import count
from pathlib import Path
from pkgutil import resolve_name
from random import Random
from typing import Any

import httpx2
import msgspec
import pytest

from quorum.agents.desk import Desk
from quorum.agents.step import step
from quorum.archive.reader.archive import open_archive
from quorum.files.untrusted_paths import MAX_JSON_BYTES
from quorum.projection.state import BookState
from quorum.projection.timeline.run_loader import CHANGED, read_timeline
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import BarClosed
from quorum.schemas.topics import EVENT_TYPES
from tests.support.api.serving import serving
from tests.support.projection.timeline.truth import assert_equal, daily_profit


def get(client: httpx2.Client, book: str, route: str, **params: Any) -> Any:
    return client.get(f"/api/v1/books/{book}/{route}", params=params).raise_for_status().json()


@cache
def journal_of(run: Path) -> list[Event]:
    """Return a run's whole journal: its logged entries, with the archive's market data between them."""
    book = RunDir(run).book()
    logged = {each.seq: each for each in RunDir(run).events("journal", *EVENT_TYPES)}
    rows = ((frame, row) for frame in open_archive(run.parent / "archive", book).frames() for row in range(len(frame)))
    journal: list[Event] = []
    for seq in count(1):
        if seq in logged:
            journal.append(logged[seq])
        elif found := next(rows, None):
            journal.append(found[0].event(found[1], book.name, seq))
        else:
            break
    return journal


@pytest.mark.slow
def with_daily_limit(book: Book) -> Book:
    """Return a book whose daily-loss breaker measures, with a limit that it does not reach unless it has its own."""
    limit = book.breakers.max_daily_loss_pct or 99.0
    return msgspec.structs.replace(book, breakers=msgspec.structs.replace(book.breakers, max_daily_loss_pct=limit))


def test_the_state_at_300_random_moments_equals_a_replay(client: httpx2.Client, book: str, run: Path) -> None:
    journal = journal_of(run)
    desk = Desk(with_daily_limit(RunDir(run).book()))
    busy = 0
    moments = {entry.seq for entry in Random(1).sample(journal, 300)}
    for entry in journal:
        step(desk, entry)
        if entry.seq in moments:
            state = msgspec.convert(get(client, book, "state", seq=entry.seq)["state"], BookState)
            assert (state.seq, state.at) == (entry.seq, entry.observed_at)
            assert_equal(state, desk)
            assert float(state.pnl_today) == pytest.approx(daily_profit(desk), abs=1e-6)
            busy += bool(state.orders)
    assert busy > 50


def test_the_days_profit_counts_from_the_mark_at_midnight(client: httpx2.Client, book: str, run: Path) -> None:
    marks = {mark.observed_at: mark for mark in RunDir(run).events("portfolio", EquityMarked)}
    for midnight in [at for at in marks if at % NS_PER_DAY == 0][:-1]:
        noon = marks[midnight + NS_PER_DAY // 2]
        state = get(client, book, "state", seq=noon.seq)["state"]
        assert Decimal(state["pnl_today"]) == noon.equity - marks[midnight].equity


def test_a_fill_leads_back_to_the_texts_and_the_bar(client: httpx2.Client, book: str, run: Path) -> None:
    # News also causes questions, so take the first fill whose question a bar caused.
    chains = (get(client, book, "why", event=fill.id) for fill in RunDir(run).events("journal", OrderFilled))
    chain = next(each for each in chains if [step["event"]["type"] for step in each["causes"][7:8]] == ["BarClosed"])
    types = [step["event"]["type"] for step in chain["causes"]]
    flow = "OrderFilled OrderRequested TradeApproved TradeProposed ConsensusReached VerdictGiven QuestionAsked"
    assert types[:8] == [*flow.split(), "BarClosed"]
    assert {"TweetPosted", "NewsPublished"} & set(types)
    assert msgspec.convert(chain["causes"][7]["event"], BarClosed) in journal_of(run)
    assert (len(chain["prompts"]), chain["missing"]) == (1, [])
    effects = get(client, book, "why", event=chain["causes"][4]["event"]["id"])["effects"]
    assert chain["causes"][0]["event"] in [each["event"] for each in effects]


def test_paging_forward_lists_every_order_once(client: httpx2.Client, book: str, run: Path) -> None:
    listed: list[Any] = [{"seq": 0, "type": ""}]
    while page := get(client, book, "events", group="orders", after=listed[-1]["seq"], limit=7)["entries"]:
        listed += [each["event"] for each in page]
    ids = [each["id"] for each in listed if each["type"] == "OrderRequested"]
    assert ids == [order.id for order in RunDir(run).events("orders", OrderRequested)]


def test_the_chart_adds_up_the_bars_and_marks_every_fill(client: httpx2.Client, book: str, run: Path) -> None:
    chart = get(client, book, "chart", candles=200)
    journal = journal_of(run)
    candle = {name: column[30] for name, column in chart["candles"].items()}
    start = candle.pop("time_s") * NS_PER_S
    bars = [each for each in journal if isinstance(each, BarClosed) and 0 < each.occurred_at - start <= 60 * NS_PER_MIN]
    high = max(b.high for b in bars)
    low = min(b.low for b in bars)
    volume = sum(b.volume for b in bars)
    assert list(map(candle.get, ("open", "high", "low", "close"))) == [bars[0].open, high, low, bars[-1].close]
    assert candle["volume"] == pytest.approx(volume)
    marked = sum(marker["count"] for marker in chart["markers"] if marker["kind"] in ("buy", "sell"))
    assert marked == sum(isinstance(each, OrderFilled) for each in journal)


def test_why_not_names_the_warm_up_and_then_the_position(client: httpx2.Client, book: str, run: Path) -> None:
    fill = next(RunDir(run).events("journal", OrderFilled))
    for seq, stages in ((5, ["data", "vote", "rule"]), (fill.seq - 1, ["venue"]), (fill.seq, ["position"])):
        assert [each["stage"] for each in get(client, book, "why-not", seq=seq)["instruments"][fill.key]] == stages
    assert get(client, book, "why-not", instrument=fill.key) == get(client, book, "why-not")
    assert get(client, book, "why-not", instrument="other")["instruments"] == {}


def test_without_its_archive_a_run_shows_sampled_prices_and_says_so(run: Path, tmp_path: Path) -> None:
    moved = shutil.copytree(run, tmp_path / "moved")
    (moved / "replay.json").write_text('{"archive": "s3://a-strangers/bucket"}')
    timeline = read_timeline(moved)
    exact = read_timeline(run)
    assert "one price per mark" in timeline.caveats[-1]
    for mark in exact.of(EquityMarked)[::10]:
        assert timeline.state_at(mark.seq).orders == exact.state_at(mark.seq).orders
        assert abs(timeline.state_at(mark.seq).equity / mark.equity - 1) < 0.001


def test_a_report_is_only_ever_a_download_and_never_a_link(run: Path, tmp_path: Path) -> None:
    report = shutil.copytree(run, tmp_path / "runs/a") / "report.html"
    path = "/api/v1/books/run:a/report"
    (tmp_path / "secret").write_text("secret")
    with serving(tmp_path / "runs") as server:
        answer = server.client().get(path)
        assert answer.content == report.read_bytes()
        assert answer.headers["content-disposition"].startswith("attachment")
        assert answer.headers["content-security-policy"].endswith("; sandbox")
        report.unlink()
        assert server.client().get(path).status_code == 404
        report.symlink_to(tmp_path / "secret")
        answer = server.client().get(path)
    assert (answer.status_code, str(tmp_path) in answer.text) == (400, False)


def test_a_damaged_log_is_refused_without_naming_a_path(run: Path, tmp_path: Path) -> None:
    orders = shutil.copytree(run, tmp_path / "cut") / "log" / "orders.jsonl"
    orders.write_bytes(orders.read_bytes()[:-20])
    with serving(tmp_path) as server:
        answer = server.client().get("/api/v1/books/run:cut/state")
    assert (answer.status_code, str(tmp_path) in answer.text) == (400, False)
    assert "orders.jsonl" in answer.text


@pytest.mark.slow
def test_a_log_of_decisions_values_positions_like_the_full_log(run: Path, tmp_path: Path) -> None:
    settings = BacktestOptions(archive=run.parent / "archive", out=tmp_path, log="decisions", report=False)
    RunningReplay(RunDir(run).book(), settings).run(lambda _: None)
    thin = read_timeline(tmp_path)
    full = read_timeline(run)
    for event in (*full.of(EquityMarked), *full.of(OrderRequested)):
        shown = thin.state_at(event.seq)
        true = full.state_at(event.seq)
        assert (shown.equity, shown.pnl_today) == (true.equity, true.pnl_today)


def test_a_run_written_while_the_server_runs_is_listed(run: Path, tmp_path: Path) -> None:
    shutil.copytree(run, tmp_path / "first")
    with serving(tmp_path) as server:
        shutil.copytree(run, tmp_path / "second")
        assert [each["id"] for each in server.client().get("/api/v1/books").json()["runs"]] == [
            "run:first",
            "run:second",
        ]


def test_edited_and_unreadable_runs_are_reported_and_block_nothing(run: Path, tmp_path: Path) -> None:
    edited, piped, linked = (shutil.copytree(run, tmp_path / name) for name in ("edited", "piped", "linked"))
    (edited / "log" / "proposals.jsonl").write_bytes(b"")
    (linked / "log" / "secret.jsonl").symlink_to("/etc/passwd")
    with serving(tmp_path, run) as server:
        (piped / "summary.json").unlink()
        os.mkfifo(piped / "summary.json")
        problem, pipe = server.client().get("/api/v1/books").json()["problems"]
        assert pipe.startswith(f"A run is not shown: …/{tmp_path.name}/piped/summary.json")
        assert problem.startswith(f"A run is not shown: …/{tmp_path.name}/linked/log/secret.jsonl")
        assert CHANGED in get(server.client(), "run:edited", "state")["caveats"]
        assert CHANGED not in get(server.client(), "run:demo", "state")["caveats"]


def test_a_huge_file_and_a_name_that_is_not_text_block_nothing(run: Path, tmp_path: Path) -> None:
    for name in ("huge", os.fsdecode(b"\xff")):
        (tmp_path / name).mkdir()
        (tmp_path / name / "book.json").write_text("no book")
    os.truncate(tmp_path / "huge" / "book.json", MAX_JSON_BYTES + 1)
    with serving(tmp_path, run) as server:
        listed = server.client().get("/api/v1/books").json()
    assert (len(listed["runs"]), sorted("MiB" in each for each in listed["problems"])) == (1, [False, True])


@pytest.mark.parametrize("reader", ["quorum.api.run_folders._runs_in", "quorum.api.run_folders._written_at"])
def test_the_server_answers_while_the_list_of_books_waits_for_the_disk(
    client: httpx2.Client, book: str, monkeypatch: pytest.MonkeyPatch, reader: str
) -> None:
    answers = []
    read = resolve_name(reader)

    def slow(*arguments: object) -> object:
        monkeypatch.setattr(reader, read)  # the next request looks at its own run
        answers.append(get(client, book, "state"))
        return read(*arguments)

    monkeypatch.setattr(reader, slow)
    client.get("/api/v1/books").raise_for_status()
    assert answers
