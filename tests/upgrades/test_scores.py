"""A book of 0.4.0 keeps its settings and its open calls, although that release scored by another rule."""

from itertools import count

import msgspec
import pytest
from msgspec.structs import replace

from quorum.agents.state.rollout import Round
from quorum.agents.state.snapshot import pack, unpack
from quorum.books.files import load_book
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import book_of
from quorum.schemas.codec import decode
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.market import BarClosed
from quorum.schemas.topics import SNAPSHOTS
from quorum.streams.transports.kafka.wire import unpack as lines_in
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.upgrades.recordings import Recording

ETH = "ETH/USDT@x"


@pytest.fixture(scope="module")
def recording(tmp_path_factory):
    return Recording("0.4.0", tmp_path_factory.mktemp("release"))


@pytest.fixture
def host(recording):
    """Return the book `voting` as it was saved last, with three SELLs that began at a price of 200."""
    saved = [decode(line) for record in recording.records()[SNAPSHOTS] for line in lines_in(record.value)]
    restored = BookRunner("voting")
    assert restored.restore([each for each in saved if each.book == "voting"][-1])
    return restored


def outcomes_after(host, *bars):
    """Feed bars of a minute, each as its end, open and close, and return the outcomes."""
    seqs = count(host.seq + 1)
    starts = count(host.running.desk.instruments[ETH].market.closed_until * NS_PER_S, NS_PER_MIN)
    records = []
    for at, first, last in bars:
        head = {"id": f"{ETH}/bar60/{next(starts)}", "key": ETH, "book": "voting", "occurred_at": at, "observed_at": at}
        prices = {"open": first, "high": max(first, last), "low": min(first, last), "close": last}
        records.append(BarClosed(**head, **prices, seq=next(seqs), volume=1.0, interval_ns=NS_PER_MIN))
        records.append(ClockTicked(**head | {"id": f"clock/{at}", "key": "voting"}, seq=next(seqs)))
    emitted = host.feed(records)
    assert host.failure is None
    return [each for each in emitted if isinstance(each, OutcomeMeasured)]


def test_a_running_call_ends_as_it_was_begun(host):
    calls = [*host.running.desk.voting.outcomes.calls[ETH].open]
    until = calls[0].horizon_ends_at
    assert outcomes_after(host, (until - NS_PER_MIN, 196.0, 197.0)) == []

    outcomes = outcomes_after(host, (until, 197.0, 198.0))
    assert [each.prediction for each in outcomes] == [each.id for each in calls]
    assert [each.model for each in outcomes] == ["finance", "vader", "consensus"]
    assert [each.started_at for each in outcomes] == [each.made_at for each in calls]
    for each in outcomes:
        assert (each.return_pct, each.best_pct) == pytest.approx((-1.0, 2.0))
        assert (each.correct, each.timeframe) == (True, "4h")


def test_a_waiting_call_starts_at_no_price_from_before_its_answer(host):
    predictions = host.running.desk.voting.outcomes.calls[ETH]
    call = replace(predictions.open[0], awaited_start_price="close", horizon_ns=NS_PER_MIN, made_at=host.now)
    predictions.open = [replace(call, started_at=0)]
    assert host.restore(host.to_snapshot())
    ends_at = (host.now // NS_PER_MIN + 1) * NS_PER_MIN
    [outcome] = outcomes_after(host, (ends_at, 210.0, 200.0), (ends_at + NS_PER_MIN, 200.0, 202.0))
    assert (outcome.started_at, outcome.return_pct) == (ends_at, pytest.approx(1.0))


def test_an_open_round_of_a_rollout_closes_without_its_answers():
    question = {"instrument": ETH, "deadline_at": 30, "answers": {"new": (1, 200.0)}, "unstarted": {"v": "new"}}
    saved = {"incumbent": "old", "deadline_at": 30, "ends_at": 90, "weight": 1.0, "questions": {"q": question}}
    restored = unpack(pack(saved | {"due": 90}), Round)
    assert (restored.closes_at, restored.questions["q"].side_by_model) == (90, {})


def test_the_rollouts_own_horizon_is_dropped_from_stored_and_written_books(recording, tmp_path):
    stored = recording.folder / "runs" / "voting" / "book.json"
    settings = msgspec.json.decode(stored.read_bytes())
    assert settings["rollout"].pop("horizon_min") == 60
    assert book_of(stored.read_text()) == load_book(stored) == book_of(msgspec.json.encode(settings).decode())

    written = tmp_path / "voting.yaml"
    written.write_text((recording.folder / "voting.yaml").read_text() + "rollout: {horizon_min: 5}\n")
    book = load_book(written)
    assert book.strategy.bias_ttl_min == 60
