from pathlib import Path

import pytest

from quorum.projection.wording.evidence import EventTrail, explain, shorten
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import Clamp, ConsensusReached, NewsVetted
from quorum.schemas.events.execution import OrderCanceled, OrderFilled, OrderRequested
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.events.verdicts import TextPart, VerdictFailed, VerdictGiven
from tests.support.replay.fake_run import START, FakeRun, book_of
from tests.support.replay.plausible import HOSTILE

BTC = "BTC/USD@x"
AT = START + 10 * NS_PER_MIN
TWEET = 'tweet "1" \\ </script>\\'
CLAMP = Clamp(limit="max_position_pct", value=25, before=40_000, after=25_000)  # type: ignore[arg-type]


@pytest.fixture
def run(tmp_path: Path) -> FakeRun:
    """A run that contains one price."""
    made = FakeRun(tmp_path / "run", book_of(BTC))
    made.price(BTC, START, 100.0)
    return made


def voted_order(run: FakeRun) -> tuple[OrderRequested, ConsensusReached]:
    tweet = run.add(TweetPosted, AT - NS_PER_S, "BTC", id=TWEET, author="@a", text=HOSTILE)
    run.add(NewsVetted, AT - NS_PER_S, cause=tweet.id, source="@a", sentiment=0.1)
    votes = [("BUY", 0.7, HOSTILE), ("BUY", 0.6, "trend is up"), ("", 0.0, "")]
    signal = run.question(BTC, AT, votes, [tweet])
    assert isinstance(signal, ConsensusReached)
    order = run.order(BTC, AT + NS_PER_S, "buy", "2", consensus=signal.id, clamps=(CLAMP,))
    return order, signal


def test_explains_an_order_down_to_the_cited_events(run: FakeRun) -> None:
    order, signal = voted_order(run)
    run.fill(order, AT + 2 * NS_PER_S, "100", "1.5")
    run.add(OrderCanceled, AT + 3 * NS_PER_S, BTC, order=order.id, reason="enough")
    proof = explain(run.write(), order.id)
    assert (proof.order, proof.consensus) == (order, signal)
    assert proof.approval is not None
    assert proof.proposal is not None
    assert (proof.approval.id, proof.approval.clamps) == (order.approval, (CLAMP,))
    assert (proof.proposal.id, proof.proposal.consensus) == (proof.approval.proposal, signal.id)
    assert [verdict.id for verdict in proof.verdicts] == [vote.verdict for vote in signal.votes]
    assert [type(verdict) for verdict in proof.verdicts] == [VerdictGiven, VerdictGiven, VerdictFailed]
    assert [request.id for request in proof.requests] == [verdict.request_id for verdict in proof.verdicts]
    cites = {part.cites for request in proof.requests for part in request.prompt if hasattr(part, "cites")}
    assert cites == {f"{BTC}/bar60/{AT - NS_PER_MIN}", TWEET}
    (text,) = (part for part in proof.requests[0].prompt if isinstance(part, TextPart))
    assert text.text == HOSTILE
    assert [type(event).__name__ for event in proof.venue] == ["OrderAccepted", "OrderFilled", "OrderCanceled"]
    assert isinstance(proof.venue[1], OrderFilled)


def test_explains_a_stop_by_the_vote_behind_its_entry(run: FakeRun) -> None:
    entry, signal = voted_order(run)
    stop = run.add(
        OrderRequested,
        AT + 2 * NS_PER_S,
        BTC,
        instrument=BTC,
        side="sell",
        order_type="stop",
        quantity=entry.quantity,
        role="stop",
        approval=entry.approval,
        trigger_price=entry.quantity,
        reduce_only=True,
    )
    proof = explain(run.write(), stop.id)
    assert proof.consensus == signal
    assert proof.venue == ()


def test_explains_an_exit_without_a_vote_by_its_reason(run: FakeRun) -> None:
    order = run.order(BTC, AT, "sell", "1", role="exit", reason="kill switch")
    proof = explain(run.write(), order.id)
    assert proof.proposal is not None
    assert proof.proposal.reason == "kill switch"
    assert (proof.consensus, proof.verdicts, proof.requests) == (None, (), ())


def test_explains_only_the_requested_orders(run: FakeRun) -> None:
    orders = [run.order(BTC, AT + i * NS_PER_MS, "buy", "1", reason=f"reason {i}") for i in range(5)]
    root = run.write()
    read = RunDir(root)
    ids = [orders[1].id, orders[3].id, "unknown"]
    found = EventTrail.read(read, ids)
    assert found.orders == [orders[1], orders[3]]
    assert [each.reason for each in found.proposals] == ["reason 1", "reason 3"]


def test_rejects_an_unknown_order_with_a_hint(run: FakeRun) -> None:
    with pytest.raises(ArchiveError, match=r"no order nothing; order ids are in log/orders\.jsonl"):
        explain(run.write(), "nothing")


def test_finds_events_whose_ids_need_json_escapes(run: FakeRun) -> None:
    ids = ["plain", 'quote"', "back\\", 'both\\"', "\\\\", "newline\n", "ünï", "</script>", "tab\t\x01"]
    for n, id in enumerate(ids):
        run.add(TweetPosted, START + n, "BTC", id=id, author="@a", text=id)
    read = RunDir(run.write())
    for id in ids:
        assert {k: v.text for k, v in read.pick("journal", [id], TweetPosted).items()} == {id: id}
    assert set(read.pick("journal", ids, TweetPosted)) == set(ids)
    assert read.pick("journal", [], TweetPosted) == {}
    assert read.pick("journal", ids, VerdictGiven) == {}


def test_ignores_an_event_id_inside_a_text(run: FakeRun) -> None:
    run.add(TweetPosted, START, "BTC", id="real", author="@a", text='{"type":"TweetPosted","id":"wanted"')
    assert RunDir(run.write()).pick("journal", ["wanted"], TweetPosted) == {}


def test_reports_a_truncated_log_line(run: FakeRun) -> None:
    run.order(BTC, AT, "buy", "1")
    path = run.write() / "log" / "orders.jsonl"
    path.write_bytes(path.read_bytes()[:-20])
    with pytest.raises(ArchiveError, match=r"orders\.jsonl: contains an invalid event .* may be truncated"):
        list(RunDir(run.root).events("orders", OrderRequested))


def test_rejects_a_folder_without_a_run(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="has no log/ folder"):
        explain(tmp_path, "x")
    with pytest.raises(ArchiveError, match=r"book\.json: not a valid book"):
        RunDir(tmp_path).book()
    with pytest.raises(ArchiveError, match=r"prices\.parquet: not a valid price file"):
        RunDir(tmp_path).prices()


def test_shortens_long_reasoning_to_one_line() -> None:
    assert shorten("a\n b\t c", 10) == "a b c"
    assert shorten("word " * 10, 12) == "word word w…"
    assert len(shorten("x" * 500, 160)) == 160
