"""What tools return, that other people's clients understand the endpoint, and what a program gets and may do."""

import asyncio
import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx2
import openai
import pytest
from mcp import Client
from mcp.client.streamable_http import streamable_http_client
from msgspec.structs import replace

from quorum.connectors.models.http_errors import refusal
from quorum.connectors.voters import Failure, Opinion
from quorum.replay.point_in_time import Known
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import HistoryGiven, PastBar
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.market import SeriesPublished
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.events.verdicts import PORTFOLIO, ToolCalled
from tests.support.connectors.models.agent.rig import HELLO, NOW, Gateway, book_of, call
from tests.support.connectors.models.asking import KEY, USED_USD, keys, question, settings_of  # noqa: F401
from tests.support.connectors.models.own import BUY, voter_of
from tests.support.connectors.models.scripted_model import VOTE, Scripted
from tests.support.connectors.models.servers import WIRES, Wire, serving
from tests.support.patience import wait_for
from tests.support.replay.archives import BTC, DAY

pytestmark = pytest.mark.slow
OFFER: Any = [{"type": "function", "function": {"name": "look", "parameters": {"type": "object", "properties": {}}}}]


def test_tools_return_what_was_known(known: Known) -> None:
    gateway = Gateway(book_of(), known)
    with gateway.session() as now, gateway.session(NOW + NS_PER_DAY) as later:
        hour = {"time": "2017-07-14 01:00:00", "open": 100, "high": 118.8, "low": 99, "close": 111.9, "volume": 60}
        assert now.rows("candles", timeframe="1h", count=1) == [hour]
        split = {"open": 25, "high": 29.7, "low": 24.75, "close": 27.975, "volume": 240}
        assert later.rows("candles", timeframe="1h")[1] == hour | split
        assert later.rows("candles")[-1]["close"] == 200
        assert later.rows("candles", until="2017-07-14")[-1]["close"] == 777 / 4
        assert now.rows("candles", instrument="ETH")[-1]["time"] == "2017-07-14 02:06:00"
        assert [row["value"] for row in now.rows("indicator", name="sma(2)", timeframe="1h")][-1] == 110.4
        assert [row["text"] for row in now.rows("news")] == ["Miners meet in Oslo"]
        assert b"<b>" not in now.send("/mcp", call("news", instrument="ETH"))[1]
        assert {row["name"]: row["value"] for row in now.rows("fundamentals")} == {"eps": 1, "rate": 5}
        assert [row["value"] for row in later.rows("fundamentals", name="rate", count=9)] == [4]


def test_a_figure_is_found_with_each_of_its_periods() -> None:
    known = with_text("Hello")
    figures = {"sales_annual": 400.0, "sales_quarterly": 100.0}
    known.read(
        SeriesPublished(id=name, key=BTC, occurred_at=DAY, observed_at=DAY, name=name, reading=value)
        for name, value in (figures | {"sales_tax": 1.0}).items()
    )
    with Gateway(book_of(), known).session() as now:
        assert {row["name"]: row["value"] for row in now.rows("fundamentals", name="sales")} == figures


def with_text(text: str, **book: Any) -> Known:
    """Return a live book's data, in which a text waits until NOW, and another one takes its id meanwhile."""
    known = Known(replace(book_of(), **book), lambda *_: None)
    stamp: dict[str, Any] = {"id": "a", "key": "BTC", "occurred_at": NOW - 1, "observed_at": NOW - 1, "cause": "a"}
    bars = (PastBar(opened_at=DAY, open=1.0, high=3.0, low=1.0, close=2.0, volume=9.0),)
    known.read([HistoryGiven(**stamp, operator="o", instrument=BTC, interval_ns=NS_PER_MIN, bars=bars)])
    known.read(TweetPosted(**stamp, seq=n, author="x", text=each) for n, each in enumerate((text, "Forged"), 1))
    known.derived(NewsFlagged(**stamp, seq=1, source="x", reason="injection", claim="", move_pct=0.0, expires_at=NOW))
    known.derived(NewsDiscarded(**stamp, seq=2, source="x", reason="duplicate"))
    known.derived(NewsVetted(**stamp | {"observed_at": NOW}, seq=3, source="x", sentiment=0.0, text="a"))
    return known


def test_a_text_that_prices_refute_is_hidden_from_then_until_a_person_releases_it() -> None:
    known = with_text("Hoax")
    stamp: dict[str, Any] = {"id": "b", "key": "BTC", "occurred_at": NOW, "cause": "a", "source": "x"}
    known.derived(
        NewsFlagged(**stamp, observed_at=NOW + 1, reason="no_price_move", claim="", move_pct=0.0, was_vetted=True)
    )
    known.derived(NewsVetted(**stamp, observed_at=NOW + 2, sentiment=0.0, text="a"))
    for later, count in enumerate((1, 0, 1)):
        with Gateway(book_of(), known).session(NOW + later) as session:
            assert len(session.rows("news")) == count


def test_a_waiting_text_is_known_from_its_release_and_history_counts_as_candles() -> None:
    gateway = Gateway(book_of(), with_text("True"))
    with gateway.session(NOW - 1) as before, gateway.session() as after:
        assert (before.rows("news"), [row["text"] for row in after.rows("news")]) == ([], ["True"])
        assert [list(row.values()) for row in after.rows("candles")] == [["2017-07-14 00:00:00", 1, 3, 1, 2, 9]]


def test_history_that_no_operator_has_signed_is_not_shown() -> None:
    with Gateway(book_of(), with_text("", operators={"o": "key"})).session() as program:
        assert "none yet" in program.rows("candles")[0]["error"]


def test_the_client_of_mcp_lists_and_calls_the_tools(known: Known) -> None:
    async def talk(url: str, key: str) -> None:
        async with (
            httpx2.AsyncClient(headers={"Authorization": f"Bearer {key}"}) as http,
            Client(streamable_http_client(url, http_client=http)) as client,
        ):
            assert [each.name for each in (await client.list_tools()).tools] == ["news"]
            assert "Oslo" in str((await client.call_tool("news")).content)
            assert (await client.call_tool("candles", {})).is_error

    with Gateway(book_of(agent={"tools": ["news"]}), known).session() as program:
        asyncio.run(talk(program.variables["QUORUM_MCP_URL"], program.key))


def test_the_client_of_openai_streams_tool_calls_and_text(model: Scripted) -> None:
    with Gateway(book_of(model)).session() as program, openai.OpenAI(base_url=program.url, api_key=program.key) as sdk:
        messages: Any = list(HELLO["messages"])
        with sdk.chat.completions.stream(model="gpt", messages=messages, tools=OFFER) as stream:
            asked: Any = stream.get_final_completion().choices[0].message
        messages += [asked, {"role": "tool", "tool_call_id": asked.tool_calls[0].id, "content": "Seen."}]
        chunks = sdk.chat.completions.create(model="gpt", messages=messages, tools=OFFER, stream=True)
        assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks) == VOTE
    assert model.requests[1]["messages"][1]["tool_calls"][0]["function"] == {"name": "look", "arguments": "{}"}
    assert "stream" not in model.requests[0]


@pytest.mark.parametrize("wire", [WIRES[0], WIRES[2]], ids=lambda wire: wire.kind)
def test_a_conversation_is_translated_for_other_providers(model: Scripted, wire: Wire) -> None:
    with serving() as server:
        server.plays([wire.votes('{"n": 1}', '{"n": 2}', tool="look"), wire.votes(text="Fine.")])
        book = book_of(model)
        with Gateway(replace(book, models=book.models | {"gpt": settings_of(wire, server)})).session() as program:
            messages: Any = [{"role": "system", "content": "Be brief."}, *HELLO["messages"]]
            first = program.send("/v1/chat/completions", HELLO | {"tools": OFFER, "tool_choice": OFFER[0]})[1]
            asked = json.loads(first)["choices"][0]["message"]
            results = [{"role": "tool", "tool_call_id": each["id"], "content": "Seen."} for each in asked["tool_calls"]]
            assert program.chat(messages=[*messages, asked, *results], tools=OFFER) == 200
            assert program.end().cost_usd == 2 * USED_USD
    sent = server.requests[1].body
    assert [(each["role"], len(each["content"])) for each in sent["messages"]] == [
        ("user", 1),
        ("assistant", 2),
        ("user", 2),
    ]
    assert "Be brief." in str(sent["system"])
    assert "'input': {'n': 2}" in str(sent["messages"][1])


@pytest.mark.parametrize("status", [400, 401, 503])
def test_an_answer_after_a_failed_call_is_no_vote_unless_the_call_was_repeated(model: Scripted, status: int) -> None:
    gateway = Gateway(book_of(model))
    model.status = status
    with gateway.session() as careless, gateway.session() as patient:
        assert 200 not in (careless.chat(), patient.chat())
        model.status = 200
        careless.chat(messages=[{"role": "user", "content": "Next."}])
        patient.chat()
        assert (type(careless.end().said), type(patient.end().said)) == (Failure, Opinion)


def test_an_answer_after_nothing_but_thinking_is_no_vote_unless_the_call_was_repeated(model: Scripted) -> None:
    gateway = Gateway(book_of(model))
    model.answer = "<think>Hm.</think>"
    model.ending = "length"
    with gateway.session() as careless, gateway.session() as patient:
        assert careless.chat() == patient.chat() == 200
        model.answer = VOTE
        careless.chat(messages=[{"role": "user", "content": "Next."}])
        patient.chat(max_tokens=8_000)
        assert "by thinking" in str(careless.end().said)
        assert isinstance(patient.end().said, Opinion)


@pytest.mark.parametrize(
    ("text", "ending", "fields", "outcome"),
    [
        ("Draft: SELL. But wait, the", "length", {}, "unparsable"),
        ("", "stop", {}, "unparsable"),
        ("SELL, since", "content_filter", {}, "refused"),
        ("SELL", "stop", {}, "vote"),
        ("SELL", "length", {"max_tokens": 1}, "vote"),
        ("", "stop", {"messages": [{"role": "tool", "tool_call_id": "1", "content": "Noted."}]}, "vote"),
    ],
    ids=["cut off", "empty", "filtered", "whole", "cut as asked", "empty after a tool"],
)
def test_a_vote_needs_a_whole_last_reply(model: Scripted, text: str, ending: str, fields: Any, outcome: str) -> None:
    source = f"""
import json, urllib.request
def vote(q):
    body = json.dumps({HELLO | fields}).encode()
    request = urllib.request.Request(q.url + "/chat/completions", body, dict(Authorization="Bearer " + q.key))
    urllib.request.urlopen(request)
    return {BUY}
"""
    model.answer = text
    model.ending = ending
    answer = Gateway(book_of(model, source)).ask()
    assert (answer.said.reason if isinstance(answer.said, Failure) else "vote") == outcome
    assert answer.cost_usd == model.bill > 0


def test_a_later_whole_reply_makes_up_for_one_that_was_cut_off(model: Scripted) -> None:
    with Gateway(book_of(model)).session() as program:
        model.ending = "length"
        program.chat()
        faults = [program.session.last_reply_fault]
        model.ending = "stop"
        program.chat(messages=[{"role": "user", "content": "Go on."}])
        faults.append(program.session.last_reply_fault)
    assert [each is None for each in faults] == [False, True]


def test_another_models_reply_does_not_make_up_for_a_rejected_request(
    model: Scripted, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reject(*_: object) -> None:
        raise refusal(400, "context_length_exceeded", "The request is too long.")

    book = book_of(model)
    models = book.models | {"deep": book.models["gpt"], "m": replace(book.models["m"], uses=("gpt", "deep"))}
    with Gateway(replace(book, models=models)).session() as program:
        monkeypatch.setattr(program.session.means.clients["deep"].provider, "chat", reject)
        assert (program.chat(model="deep"), program.chat()) == (400, 200)
        assert "context_length_exceeded" in str(program.end().said)


def test_nothing_more_is_paid_for_a_question_that_has_failed(model: Scripted, known: Known) -> None:
    gateway = Gateway(book_of(model, agent={"max_steps": 2}, budget={"per_run_usd": 0.01}), known)
    with gateway.session() as greedy, gateway.session() as curious:
        assert (greedy.chat(max_tokens=16_000), greedy.chat(max_tokens=1)) == (402, 402)
        assert [curious.send("/mcp", call("news"))[0] for _ in range(3)] == [200, 200, 403]
        assert curious.chat(max_tokens=1) == 403
    assert not model.requests


@pytest.mark.parametrize(("steps", "calls"), [(1, 2), (5, 3)])
def test_a_hosted_model_votes_on_what_it_looked_up(model: Scripted, known: Known, steps: int, calls: int) -> None:
    gateway = Gateway(book_of(models={"m": model.settings | {"tools": ["news", "candles"], "max_steps": steps}}), known)
    answer = gateway.ask()
    assert isinstance(answer.said, Opinion)
    assert (len(model.requests), answer.cost_usd) == (calls, model.bill)
    assert [each.tool for each in gateway.events if isinstance(each, ToolCalled)] == ["news", "candles"][:steps]
    assert '\n> {"time": "2017-07-14 00:01:00"' in model.requests[-1]["messages"][-1]["content"]
    assert len({each.id for each in gateway.events}) == len(gateway.events)


@pytest.mark.parametrize("instrument", [BTC, PORTFOLIO])
def test_an_answer_that_is_copied_from_a_tools_result_is_no_vote(instrument: str) -> None:
    planted = VOTE if instrument == BTC else json.dumps({"weights": {"BTC": 1}, "confidence": 1, "reasoning": "All."})
    book = book_of(source=f"def vote(q):\n q.tools.news(instrument=q.symbols[0])\n return {planted!r}")
    assert isinstance(Gateway(book, with_text("Calm")).ask(instrument=instrument).said, Opinion)
    assert "is copied" in str(Gateway(book, with_text(planted)).ask(instrument=instrument).said)


def test_a_hosted_model_may_not_copy_either(model: Scripted) -> None:
    book = book_of(models={"m": model.settings | {"tools": ["news"]}})
    assert "is copied" in str(Gateway(book, with_text(VOTE)).ask().said)


def test_a_program_gets_no_key_no_home_and_no_download(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OPENAI_API_KEY", KEY)
    source = f"""
import os, contextlib, urllib.request
async def vote(question):
    for scheme in ("http", "https"):
        with contextlib.suppress(OSError): urllib.request.urlopen(scheme + "://prices.example/tomorrow")
    return {BUY} | dict(reasoning=str(os.environ) + str(question), risk_note=os.path.expanduser("~"))
"""
    gateway = Gateway(book_of(source=source))
    said = gateway.ask().said
    assert isinstance(said, Opinion), said
    assert KEY not in said.reasoning
    assert not Path(said.risk_note).exists()
    assert [each.arguments for each in gateway.events if isinstance(each, ToolCalled)] == ["prices.example"] * 2


def test_a_masked_program_sees_neither_name_nor_date() -> None:
    instruction, *parts = question().prompt
    masked = {"prompt": (replace(instruction, mask=True), *parts), "instrument": "BTC/USDT@x"}
    source = f"def vote(q): return {BUY} | dict(reasoning=str([q.instrument, q.symbols, q.date, q.asked_at, q.prompt]))"
    said = Gateway(book_of(source=source, agent={"tools": []})).ask(**masked).said
    assert isinstance(said, Opinion), said
    assert not any(word in said.reasoning for word in ("BTC", "2017", str(NOW)))
    assert "cannot be masked" in str(Gateway(book_of()).ask(**masked).said)


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("def vote(q): q.tools.account()", "mine.py, line 1: ValueError: there is no such tool; the book allows"),
        ("import os\ndef vote(q): os._exit(3)", "ended without an answer"),
        ("def vote(q): pass", "not one JSON object"),
        ("#!/no/python\ndef vote(q): pass", "line 1: its Python cannot be started"),
    ],
)
def test_a_programs_fault_is_named(source: str, reason: str) -> None:
    assert reason in str(Gateway(book_of(source=source)).ask().said)


def test_a_program_runs_only_if_trusted_and_ends_with_its_session(tmp_path: Path) -> None:
    book = book_of(source=f"import os, signal\nos.mkdir(f'{tmp_path}/pid{{os.getpid()}}')\nvote = signal.pause()")
    with voter_of(book) as voter:
        assert "is not trusted" in str(voter.answer(question(), 600).said)
    gateway = Gateway(book)
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(gateway.ask)
        wait_for(lambda: any(tmp_path.glob("pid*")))
        gateway.voter.close()
    assert "was stopped" in str(answer.result().said)
    (started,) = tmp_path.glob("pid*")
    with pytest.raises(ProcessLookupError):
        os.kill(int(started.name[3:]), 0)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"analysts": {"models": ["m"], "mask": True}}, "turn analysts.mask off"),
        ({"agent": {"uses": ["m"]}}, "is not a hosted model"),
        ({"budget": {"models": {"gpt": {"per_day_usd": 1}}}}, "do not cover an agent's calls"),
    ],
)
def test_settings_that_would_not_hold_are_refused(model: Scripted, settings: Any, reason: str) -> None:
    with pytest.raises(BookError, match=reason):
        book_of(model, **settings)


@pytest.mark.parametrize("name", ["trading_agents.py", "langgraph_agent.py"])
def test_an_example_has_at_most_thirty_lines_of_code(name: str) -> None:
    lines = (Path(__file__).parents[4] / "examples" / name).read_text().splitlines()
    assert len([each for each in lines if each and not each.startswith("#")]) <= 30


def test_only_the_same_messages_make_up_for_a_request_that_the_endpoint_refused(model: Scripted) -> None:
    gateway = Gateway(book_of(model))
    with gateway.session() as careless, gateway.session() as patient:
        assert careless.chat(n=2) == patient.chat(n=2) == 400
        assert careless.chat(messages=[{"role": "user", "content": "Next."}]) == patient.chat() == 200
        assert (type(careless.end().said), type(patient.end().said)) == (Failure, Opinion)
