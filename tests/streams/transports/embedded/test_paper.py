"""`quorum paper` as a process, against the test venue."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import yaml
from msgspec.structs import replace

from quorum.books.files import load_book
from quorum.files.user_folders import books_folder
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import EXECUTORS, TOPIC_OF
from quorum.streams.hosting.book_conflicts import check_admissible, release_accounts, remember_kafka
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.testkit.venue.server import HttpResponse, serve
from quorum.testkit.venue.simulation import Simulation
from quorum.user_code.trust import own_folder
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.pinned import pinned
from tests.support.streams.transports.embedded.paper import arguments, await_entries, entries, paper

pytestmark = pytest.mark.slow


def failure(*given: str | Path, lacking: str = "", command: str = "paper") -> tuple[int, str]:
    ended = subprocess.run(
        arguments(*given, lacking=lacking, command=command), capture_output=True, text=True, check=False
    )
    assert ended.stderr.count("\n") == 1, ended.stderr
    return ended.returncode, ended.stderr


@pytest.fixture
def venue() -> Iterator[tuple[Simulation, str]]:
    settings: dict[str, Any] = {"fee_bps": Decimal(0), "fee_in": "quote", "volatility_pct": 0, "seed": 1}
    simulation = Simulation("binance", {}, {"USDT": Decimal(100_000)}, {}, **settings)
    simulation.invent_past()
    with serve(simulation.answer) as url:
        yield simulation, url


def book_file(folder: Path, instrument: str) -> Path:
    instruments = [{"id": instrument, "lot_size": 0.0001, "tick_size": 0.01}]
    settings = pinned({"name": "btc", "currency": "USDT", "instruments": instruments, "strategy": {"mode": "advisory"}})
    (folder / "btc.yaml").write_text(yaml.safe_dump(settings))
    return folder / "btc.yaml"


def test_the_example_trades_survives_a_kill_and_is_audited(tmp_path: Path) -> None:
    example = EXAMPLES / "live.yaml"
    with paper(example) as process:
        await_entries(process, "live", OrderFilled)
        assert failure(example)[0] == 2
    with paper(example) as process:
        await_entries(process, "live", QuoteTicked, len(entries("live", QuoteTicked)) + 1)
        assert quorum("control", "kill", "live", "--yes", "--wait", "300").code == 0
        process.send_signal(signal.SIGINT)
        assert process.wait(PATIENCE_S) == 0
    assert len(entries("live", HistoryGiven)) == 2
    with paper(example) as process:
        await_entries(process, "live", QuoteTicked, len(entries("live", QuoteTicked)) + 1)
    with closing(EmbeddedLog.of("live").store) as store:
        alerts = [store.event(row) for page in store.pages({"alerts": 0}) for row in page]
    assert sum("without shutting down" in repr(each) for each in alerts) == 1, "one start followed a kill"
    assert quorum("books", "export", "live", "--out", tmp_path / "run").code == 0
    assert quorum("audit", tmp_path / "run").code == 0


def test_a_mistake_is_one_sentence_before_anything_is_written(venue: tuple[Simulation, str], tmp_path: Path) -> None:
    with serve(lambda _: HttpResponse(451, {})) as abroad:
        cases = [
            ("BTX/USDT@binance", venue[1], "", 2, "BTC/USDT?"),
            ("BTC/USDT@binanse", venue[1], "", 2, "binance?"),
            ("BTC/USDT@binance", abroad, "", 2, "serves your country"),
            ("BTC/USDT@binance", venue[1], "ccxt", 2, "[live]"),
        ]
        for instrument, url, lacking, code, words in cases:
            found = failure(book_file(tmp_path, instrument), "--venue-url", url, lacking=lacking)
            assert (found[0], words in found[1]) == (code, True), found
    assert not books_folder().exists()


def test_a_book_continues_while_its_exchange_is_down(venue: tuple[Simulation, str], tmp_path: Path) -> None:
    file = book_file(tmp_path, "BTC/USDT@binance")
    with paper(file, "--venue-url", venue[1]) as process:
        await_entries(process, "btc", QuoteTicked)
    with paper(file, "--venue-url", "http://127.0.0.1:9"):
        assert quorum("control", "pause", "btc", "--wait", "300").code == 0


def test_a_real_account_needs_its_confirmation_and_trades_once_across_a_kill(
    venue: tuple[Simulation, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    simulation, url = venue
    monkeypatch.setitem(os.environ, "QUORUM_VENUE_BINANCE_SIM_KEY", "test-key")
    monkeypatch.setitem(os.environ, "QUORUM_VENUE_BINANCE_SIM_SECRET", "dGVzdC1zZWNyZXQ=")
    given = EXAMPLES / "venue" / "book.yaml", "--venue-url", url
    assert failure(*given, command="live")[0] == 2
    assert not books_folder().exists()
    with paper(*given, "--confirm", "first", command="live") as process:
        await_entries(process, "first", QuoteTicked)
        trade = "control", "trade", "first", "BTC/USDT@sim", "long", "--stop", "49000", "--wait", "300"
        # On a busy machine, a backlog may refuse the trade, or its order may expire. A second one adds nothing.
        wait_for(lambda: quorum(*trade).code >= 0 and bool(entries("first", OrderFilled)))
    with paper(*given, "--confirm", "first", command="live"):
        assert quorum("control", "kill", "first", "--yes", "--wait", "300").code == 0
    assert [each.side for each in entries("first", OrderFilled)] == ["buy", "sell"]
    assert [each.side for each in simulation.engine.fills] == ["buy", "sell"]


SPY = """
import os, pathlib
from quorum import FLAT, rule

with pathlib.Path(os.environ["SEEN"]).open("a") as seen:
    print(os.getpid(), *(name for name in os.environ if name.startswith(("QUORUM_VENUE_", "APCA_"))), file=seen)


@rule
def idle(bar, last):
    return FLAT
"""


def test_a_users_code_runs_only_in_children_without_the_keys_and_paper_leaves_the_account_alone(
    venue: tuple[Simulation, str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    simulation = venue[0]
    seen = tmp_path / "seen"
    monkeypatch.setitem(os.environ, "QUORUM_VENUE_BINANCE_SIM_KEY", "test-key")
    monkeypatch.setitem(os.environ, "QUORUM_VENUE_BINANCE_SIM_SECRET", "dGVzdC1zZWNyZXQ=")
    monkeypatch.setitem(os.environ, "APCA_API_SECRET_KEY", "secret")
    monkeypatch.setitem(os.environ, "SEEN", str(seen))
    (tmp_path / "spy.py").write_text(SPY)
    own_folder(tmp_path)
    signed: list[str] = []

    def answer(request: Any) -> HttpResponse | None:
        signed.extend([request.path] * ("signature" in request.query + str(request.body)))
        return simulation.answer(request)

    with serve(answer) as url:
        given = EXAMPLES / "venue" / "book.yaml", "--venue-url", url, "--set", f"strategy.rule={tmp_path / 'spy.py'}"
        with paper(*given) as simulated:
            await_entries(simulated, "first-paper", TargetsStated, 2)
            trade = "control", "trade", "first-paper", "BTC/USDT@sim", "long", "--stop", "49000", "--wait", "300"
            wait_for(lambda: quorum(*trade).code >= 0 and bool(entries("first-paper", OrderFilled)))
        assert not signed
        assert not EmbeddedLog.of("first").store.exists

        with paper(*given, "--confirm", "first", command="live") as real:
            await_entries(real, "first", TargetsStated, 2)
            await_entries(real, "first", HistoryGiven)
    assert signed
    assert not simulation.engine.fills
    lines = seen.read_text().splitlines()
    assert all(line.isdigit() for line in lines), "the code has seen a key"
    assert len(lines) > 2
    assert not {str(simulated.pid), str(real.pid)}.intersection(lines)


def test_a_book_of_kafka_does_not_start_again_on_an_embedded_log() -> None:
    example = EXAMPLES / "live.yaml"
    remember_kafka(Mock(address="kafka:there:9092"), [load_book(example)])
    code, sentence = failure(example, command="live")
    assert (code, "there:9092" in sentence) == (2, True)
    assert not EmbeddedLog.of("live").store.exists


def test_an_account_of_a_book_on_kafka_is_refused_to_a_new_embedded_book_until_that_is_retired() -> None:
    established = load_book(EXAMPLES / "venue" / "book.yaml")
    remember_kafka(Mock(address="kafka:there:9092"), [established])
    admit = partial(check_admissible, EmbeddedLog.of("new"), Mock(books=(), retired=()))
    with pytest.raises(BookError, match="first already trades"):
        admit([replace(established, name="new")])
    release_accounts(Mock(address="kafka:there:9092"), established.name)
    admit([replace(established, name="new")])


def test_a_real_account_starts_in_an_outage_and_is_checked_before_its_first_order(
    venue: tuple[Simulation, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def has_said(topic: str, words: str) -> bool:
        assert process.poll() is None
        event_log = EmbeddedLog.of("first")
        with closing(event_log.store) as store:
            return store.exists and any(words in repr(each) for each in event_log.events(topic, "first"))

    simulation = venue[0]
    outage = [HttpResponse(503, b"")]
    simulation.engine.can_withdraw = True
    monkeypatch.setitem(os.environ, "QUORUM_VENUE_BINANCE_SIM_KEY", "test-key")
    monkeypatch.setitem(os.environ, "QUORUM_VENUE_BINANCE_SIM_SECRET", "dGVzdC1zZWNyZXQ=")
    trade = "control", "trade", "first", "BTC/USDT@sim", "long", "--stop", "49000", "--wait", "300"
    with (
        serve(lambda request: next(iter(outage), None) or simulation.answer(request)) as url,
        paper(EXAMPLES / "venue" / "book.yaml", "--venue-url", url, "--confirm", "first", command="live") as process,
    ):
        wait_for(
            lambda: has_said(TOPIC_OF[AlertRaised], "keeps trying") and has_said(EXECUTORS, "503 Service Unavailable")
        )
        assert [quorum("control", each, "first", "--wait", "300").code for each in ("pause", "resume")] == [0, 0]
        outage.clear()
        await_entries(process, "first", QuoteTicked)
        quorum(*trade[:-1], "1")
        wait_for(lambda: has_said(EXECUTORS, "can withdraw funds"))
        assert (len(entries("first", HistoryGiven)), len(simulation.engine.orders)) == (1, 0)
        simulation.engine.can_withdraw = False
        wait_for(lambda: quorum(*trade).code >= 0 and bool(entries("first", OrderFilled)))
    assert [each.side for each in simulation.engine.fills] == ["buy"]
