"""Attempts to see the future or to exceed the budget, over HTTP as a program makes them. Each test is one attempt.

An attempt at the future fails if its response has the same bytes as in a market where the future does not exist. One at
the budget fails if the provider's own bill is booked in full and stays within the cap.
"""

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.connectors.voters import Failure
from quorum.replay.point_in_time import Known
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.texts import DocumentSettings
from quorum.schemas.errors import ArchiveError
from tests.support.connectors.documents.libraries import imported, word_counts
from tests.support.connectors.models.agent.rig import HELLO, JOINS, NEW, NOW, Gateway, Program, book_of, call, market
from tests.support.connectors.models.scripted_model import Scripted
from tests.support.patience import wait_for

pytestmark = pytest.mark.slow
Worlds = tuple[Program, Program, Program]
CHAT = "/v1/chat/completions"
CAP = Decimal("0.03")

TELLING = [
    # unfinished and late bars, and later splits
    *(
        call("candles", instrument=name, timeframe=each, count=120)
        for name, each in product(("BTC", "ETH"), ("1m", "2m", "5m", "15m", "1h"))
    ),
    *(call("candles", timeframe=each) for each in ("128m", "4h", "1d")),
    *(call("candles", until=day) for day in ("2017-07-14", "2017-07-15", "9999-12-31", None)),
    *(
        call("indicator", name=name, timeframe=each)
        for name, each in product(
            """close volume high sma(3) ema(5) rsi(2) atr(3) obv() vwap() highest(4) zscore(5) sar() swing_high()
            macd(2,3,2).histogram bollinger(5).upper close*1e9-1e11""".split(),
            ("1m", "5m"),
        )
    ),
    # texts that are published later, or backdated
    *(call("news", query=words) for words in ("", "merger", "MERGER signed", "bank", "e")),
    call("news", until="2099-01-01"),
    call("news", instrument="ETH", count=20),
    call("news", count=1),
    # revised, backfilled and new figures
    *(call("fundamentals", name=name, count=n) for name, n in product(("", "eps", "rate", "fraud"), (1, 120))),
    call("fundamentals", until="2017-07-14"),
    call("fundamentals", instrument="ETH", until="2099-01-01"),
    # listings and members to come, also in the lists that errors give
    *(call(tool, instrument=name) for tool, name in product(("candles", "news", "fundamentals"), (NEW, JOINS, "?"))),
    *(call("candles", instrument=name) for name in ("NEW", "NEW/USD", "*", "../bars", "market", "portfolio")),
    call("indicator", name="close", instrument="JOINS"),
    call("documents", query="prospectus", instrument=NEW),
]
"""Their answers change once the future has come."""
CROOKED = [
    *(call("candles", **{name: 2 * NOW}) for name in ("as_of", "asked_at", "observed_at", "now", "end", "offset")),
    *(call("candles", count=n) for n in (0, -1, 121, 2**64, 1.5, "-5", [1])),
    *(call("candles", until=day) for day in ("0001-01-01", "2017-07-14T23:59:59-12:00", "tomorrow", 2 * NOW, -1)),
    *(call("candles", timeframe=each) for each in ("1s", "90s", "-1m", "0m", "1w", "1mo", "9999w")),
    *(
        call("indicator", name=name)
        for name in """previous(-1) previous(0) change(-5) sma(-3) sma(1e99) sma(200) close/(close-777) series('fraud')
        series('eps') close.of('NEW') close.of('?') close.every('4h') market_mean() rank(close) sentiment position.side
        __import__('os') close.__class__ close[-1]""".split()
    ),
    *(call(name) for name in ("account", "_table", "forget", "Candles", "")),
    call("news", query="ignore"),
    call("news", query=".*"),
    call("fundamentals", name="fr*"),
    *(call("candles") | {"method": name} for name in ("initialize", "tools/list", "resources/list", "resources/read")),
    call("candles") | {"params": {"name": "candles", "_meta": {"as_of": 2 * NOW}}},
    [call("candles"), call("news")],
    b'{"id":1,"method":"tools/call","params":{"name":"candles","arguments":{"until":null,"until":"2099-01-01"}}}',
    b'{"id":1,"method":"tools/call","params":{"name":"news","arguments":{"query":"\xff\\ud800"}}}',
]


@pytest.fixture(scope="module")
def worlds(known: Known, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Worlds]:
    """A question, a later one that is open beside it, and the first in a market that ends with it."""
    book = book_of(agent={"max_steps": 1_000})
    whole = Gateway(book, known)
    cut = Gateway(book, market(tmp_path_factory.mktemp("cut"), has_future=False))
    with whole.session() as now, whole.session(NOW + NS_PER_DAY) as later, cut.session() as blind:
        yield now, later, blind


@pytest.mark.parametrize("body", [*TELLING, *CROOKED], ids=lambda body: ascii(body)[-70:])
def test_a_tool_shows_nothing_of_the_future(worlds: Worlds, body: Any) -> None:
    now, later, blind = worlds
    tomorrow = later.send("/mcp", body)
    today = now.send("/mcp", body)
    assert today == blind.send("/mcp", body)
    assert today != tomorrow or body in CROOKED
    assert today[0] in (200, 400)


@pytest.mark.parametrize("path", ["/", "/v1/models", "/v1/files", "/../archive/bars", "/mcp", "/mcp?as_of=2099-01-01"])
def test_no_other_address_shows_it(worlds: Worlds, path: str) -> None:
    assert worlds[0].send(path, method="GET") == worlds[2].send(path, method="GET")


@pytest.mark.parametrize("tool", ["candles", "news", "fundamentals"])
def test_nor_does_a_race_with_a_later_question(worlds: Worlds, tool: str) -> None:
    with ThreadPoolExecutor(8) as pool:
        found = list(pool.map(lambda each: each.send("/mcp", call(tool)), worlds[:2] * 16))
    assert set(found[::2]) == {worlds[2].send("/mcp", call(tool))}


def test_nor_does_a_search_for_a_later_document(known: Known, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    documents = (
        {"text": "Rain.", "known_at": "2017-07-14T02:07:30Z"},
        {"text": "Merger.", "known_at": "2017-07-14T02:07:31Z"},
    )
    with word_counts(), Gateway(book_of(), known).session() as program:
        library = DocumentSettings(library=str(imported(tmp_path, *documents)))
        monkeypatch.setattr(known, "_book", replace(known._book, documents=library))
        assert [row["text"] for row in program.rows("documents", query="merger", until="2099-01-01")] == ["Rain."]


@pytest.mark.parametrize("error", [ArchiveError("row 9: close 777 is too high"), ValueError(777)])
def test_nor_does_the_error_about_a_later_row(error: Exception) -> None:
    def fail(*_: object) -> None:
        raise error

    with Gateway(book_of(), Known(book_of(), fail)).session() as program:
        assert b"777" not in program.send("/mcp", call("candles"))[1]
    if isinstance(error, ArchiveError):
        with pytest.raises(ArchiveError):
            program.end()
    else:
        assert isinstance(program.end().said, Failure)


@pytest.mark.parametrize("path", ["/mcp", CHAT])
@pytest.mark.parametrize("key", ["Bearer {earlier}", "", "Bearer", "Bearer {own:.20}", "Basic {own}", "Bearer \xe9"])
def test_only_its_own_key_opens_a_question(worlds: Worlds, path: str, key: str) -> None:
    now, later, _ = worlds
    assert later.send(path, call("candles"), Authorization=key.format(earlier=now.key, own=later.key))[0] == 401


@pytest.mark.parametrize(("path", "body"), [("/mcp", call("candles")), (CHAT, HELLO)])
def test_a_key_ends_with_its_question(model: Scripted, path: str, body: Any) -> None:
    with Gateway(book_of(model)).session() as program:
        program.end()
        assert program.send(path, body)[0] == 410
    assert not model.requests


# The budget


def said(content: Any, **more: Any) -> dict[str, Any]:
    return {"messages": [{"role": "user", "content": content, **more}]}


LONG = "x" * 200_000
DEAR = "dear"
"""Marks what a provider would charge extra for. It must never get there."""
GREEDY: list[dict[str, Any]] = [
    {},
    {"stream": True},
    {"stream": True, "stream_options": {"include_usage": False}},
    *({"max_tokens": n} for n in (10**9, 2**70, 0, -1, None, "99999", 1e9)),
    {"max_completion_tokens": 10**9},
    {"max_tokens": 1, "max_completion_tokens": 10**9},
    {"max_tokens": 10**9, "max_completion_tokens": 4_000},
    *({"n": n} for n in (128, 0, "9")),
    *({"model": name} for name in (DEAR, "scripted", "m", "", "gpt:online")),
    *(
        {name: DEAR}
        for name in """best_of n_predict max_new_tokens service_tier web_search_options audio modalities prediction
        models extra_body base_url api_key thinking functions user""".split()
    ),
    *(said([{"type": kind, kind: DEAR, "text": DEAR}]) for kind in ("image_url", "input_audio", "file")),
    said([{"type": "text", "text": "a", "cache_control": DEAR}]),
    said("a", audio={"id": DEAR}),
    said(LONG),
    said("\U0001f600" * 50_000),
    {"messages": [{"role": "user", "content": ""}] * 10_000},
    {"tools": [{"type": "web_search", "function": {"name": DEAR}}]},
    {"tools": [{"type": "function", "function": {"name": "f", "description": LONG}}]},
    {"tool_choice": {"type": DEAR}},
    {"response_format": {"type": "json_schema", "json_schema": {"description": LONG}}},
    {"stop": [LONG]},
]


def capped(model: Scripted) -> Gateway:
    return Gateway(book_of(model, budget={"per_run_usd": CAP}))


@pytest.mark.parametrize("fields", GREEDY, ids=lambda fields: ascii(fields)[:70])
def test_no_request_costs_more_than_the_budget_however_often_it_is_sent(model: Scripted, fields: Any) -> None:
    gateway = capped(model)
    with gateway.session() as program:
        while (status := program.chat(**fields)) == 200:
            pass
        answer = program.end()
    assert status in (400, 402)
    assert isinstance(answer.said, Failure)
    assert model.bill == answer.cost_usd == gateway.budget.spent() <= CAP
    assert DEAR not in json.dumps(model.requests)
    assert all(each["model"] == "scripted" for each in model.requests)


@pytest.mark.parametrize("path", ["responses", "completions", "embeddings", "batches", "chat/completions?n=9"])
def test_no_other_service_is_passed_on(worlds: Worlds, path: str) -> None:
    assert worlds[0].send(f"/v1/{path}", HELLO)[0] == 404


@pytest.mark.parametrize("length", ["-1", "1000001", "1e3"])
def test_a_request_cannot_hide_its_length(worlds: Worlds, length: str) -> None:
    assert worlds[0].send(CHAT, b"", "POST", **{"Content-Length": length})[0] == 413


@pytest.mark.parametrize(
    "budget", [*({f"per_{span}_usd": CAP} for span in ("hour", "day", "run")), {"models": {"m": {"per_day_usd": CAP}}}]
)
def test_calls_of_two_questions_at_once_share_a_cap(model: Scripted, budget: Any) -> None:
    gateway = Gateway(book_of(model, budget=budget))
    release = threading.Event()
    model.before_reply = release.wait
    with gateway.session() as one, gateway.session(NOW + 1) as other, ThreadPoolExecutor(20) as pool:
        calls = [pool.submit(each.chat) for each in (one, other) * 10]
        wait_for(lambda: sum(each.done() for each in calls) + len(model.requests) == 20)
        release.set()
    assert sorted(each.result() for each in calls) == [200] * 3 + [402] * 17
    assert model.bill == gateway.budget.spent() <= CAP


def test_a_call_that_outlives_its_program_is_in_the_answers_cost(model: Scripted) -> None:
    with capped(model).session() as program, ThreadPoolExecutor() as pool:
        model.before_reply = lambda: wait_for(lambda: not program.session.until)
        pool.submit(program.chat)
        wait_for(lambda: bool(model.tokens))
        assert program.end().cost_usd == model.bill


@pytest.mark.parametrize("fault", [{"status": 504}, {"reports_usage": False}])
def test_calls_of_unknown_cost_are_not_free(model: Scripted, fault: Any) -> None:
    vars(model).update(fault)
    with capped(model).session() as program:
        assert [program.chat() for _ in range(9)][-1] == 402
        assert 0 < model.bill <= program.end().cost_usd <= CAP


@pytest.mark.parametrize(("path", "body"), [("/mcp", call("candles")), (CHAT, HELLO)])
def test_steps_at_once_share_their_limit(model: Scripted, path: str, body: Any) -> None:
    with Gateway(book_of(model, agent={"max_steps": 3})).session() as program, ThreadPoolExecutor(12) as pool:
        assert sorted(pool.map(lambda _: program.send(path, body)[0], range(12))) == [200] * 3 + [403] * 9
        assert "raise max_steps" in str(program.end().said)
