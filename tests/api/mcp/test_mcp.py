"""The SDK's client uses the MCP servers on a finished run, over stdio and HTTP. Orders are in tests/integration."""

import json
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import httpx2
import msgspec
import pytest
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client
from msgspec.structs import replace

from quorum.api.mcp.hosting import Kind, Login
from quorum.api.mcp.orchestrator import Direction, rank
from quorum.api.security.credentials import Scope
from quorum.api.trading.views import AccountView, QuoteView
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.accounting import PositionChanged
from tests.support.api.assistant import connected, in_process
from tests.support.api.serving import Server
from tests.support.cli.commands import ROOT, refusal
from tests.support.manual import section
from tests.support.patience import PATIENCE_S

DOCS = section("integrate.md", "The API")


@pytest.mark.slow
def test_the_documented_analyst_explains_and_replays_over_stdio(server: Server, book: str, run: Path) -> None:
    text = DOCS.partition("```json")[2].partition("```")[0].replace("http://127.0.0.1:8600", server.url)
    (config,) = json.loads(text.replace('"TOKEN"', f'"{server.token("replay")}"'))["mcpServers"].values()
    args = ["-m", "quorum.cli", *config["args"]]
    program = StdioServerParameters(command=sys.executable, args=args, env=config["env"], cwd=ROOT)
    opened = next(RunDir(run).events("portfolio", PositionChanged))
    with connected(Client(program, mode="legacy")) as assistant:

        def ask(tool: str, **arguments: Any) -> Any:
            answer = assistant.call(tool, **arguments)
            assert list(answer) == ["warning", "untrusted"]
            assert len(json.dumps(answer)) < 40_000, "clients cut longer results"
            return answer["untrusted"]

        assert ask("why") == {"books": [ask("list_books")["runs"][0]["id"]]}
        fill = next(each for each in ask("list_events", book=book, until=opened.seq) if each["type"] == "OrderFilled")
        causes = {each["type"] for each in ask("why", book=book, event=fill["event"])["causes"]}
        assert causes >= {"OrderRequested", "TradeApproved", "TradeProposed"}
        assert Decimal(ask("replay", book=book, seq=opened.seq)["state"]["cash"]) == opened.cash
        assert ask("replay", book=book, at=fill["at"])["state"]["at"] == fill["at"]
        assert opened.instrument in str(ask("why_not", book=book, seq=5))
        assert "risk.order_pct" in str(ask("what_if", book=book))
        changed = ask("what_if", book=book, settings={"risk.order_pct": 1})
        assert changed["comparison"]["first"]["type"] == "TradeApproved"
        assert ask("compare", a=book, b=changed["book"]) == changed["comparison"]
        assert "no event with the id" in assistant.error("why", book=book, event="nothing")
        assert "should match pattern" in assistant.error("replay", book="run:x/../../me?")


@pytest.mark.slow
def test_the_venue_admits_only_its_own_token_over_http(server: Server, book: str) -> None:
    token = server.token(name="http")
    own = {"authorization": f"Bearer {token}"}
    env = os.environ | {"QUORUM_TOKEN": token, "QUORUM_TOKEN_DIR": str(server.access.credentials._folder)}
    command = [sys.executable, "-m", "quorum.cli", "ops", "mcp", "venue", "--api", server.url, "--http", "--port", "0"]

    @asynccontextmanager
    async def over_http() -> AsyncIterator[Client]:
        http = httpx2.AsyncClient(headers=own | {"connection": "close"}, timeout=PATIENCE_S, trust_env=False)
        async with http, Client(streamable_http_client(url, http_client=http)) as client:
            yield client

    def status(headers: dict[str, str]) -> int:
        ping = {"jsonrpc": "2.0", "id": 1, "method": "ping"}
        return server.stranger().post(url, json=ping, headers=headers).status_code

    with subprocess.Popen(command, env=env, stderr=subprocess.PIPE, text=True) as process:
        try:
            url = next(line for line in process.stderr or () if line.startswith("Serving")).split()[1]
            with connected(over_http()) as assistant:
                assert assistant.call("get_ticker", book=book, symbol="BTC/USD")["is_stale"]
            assert (status(own), status({})) == (200, 401)
            assert status({"authorization": f"Bearer {server.token()}"}) == 403
            assert status(own | {"host": "evil.example"}) == status(own | {"origin": "http://evil.example"}) == 403
            server.access.credentials.revoke("http")
            assert status(own) == 401
        finally:
            process.kill()


@pytest.mark.slow
def test_the_venue_shows_what_the_log_has_and_says_what_it_lacks(server: Server, book: str, run: Path) -> None:
    *_, last = RunDir(run).events("portfolio", PositionChanged)
    btc = {"book": book, "symbol": "BTC/USD"}
    with connected(in_process("venue", Login(server.url, server.token()))) as assistant:
        assert book in assistant.call("get_klines")["books"]
        assert Decimal(assistant.call("get_account", book=book)["cash"]) == last.cash
        (hour,) = assistant.call("get_klines", **btc, limit=1)["candles"]
        minutes = assistant.call("get_klines", **btc, interval="1m", limit=60)["candles"]
        assert (len(minutes), datetime.fromisoformat(hour["opened_at"]).minute) == (60, 0)
        assert (hour["open"], hour["high"]) == (minutes[0]["open"], max(each["high"] for each in minutes))
        assert hour["close"] == assistant.call("get_ticker", **btc)["price"]
        assert "no current bid and ask" in assistant.error("get_orderbook", **btc)
        assert "must be one of BTC/USD@" in assistant.error("get_ticker", book=book, symbol="BTC")
    with connected(in_process("venue", Login(server.url, server.token("propose")), trading=True)) as assistant:
        assert "only live books" in assistant.error("get_account", book=book)


@pytest.mark.parametrize("kind", ["analyst", "venue", "orchestrator"])
@pytest.mark.parametrize("trading", [False, True])
def test_a_server_has_the_documented_tools_and_no_other(server: Server, kind: Kind, trading: bool) -> None:
    ((always, switched),) = re.findall(rf"^\| `{kind}` \|(.*)\|(.*)\|$", DOCS, re.MULTILINE)
    login = Login(server.url, server.token("propose" if trading else "read"))
    with connected(in_process(kind, login, trading=trading)) as assistant:
        assert assistant.tools() == re.findall(r"\w+", always + switched * trading)


@pytest.mark.parametrize(
    ("scope", "command", "sentence"),
    [
        ("operate", "venue", "no model may hold"),
        ("propose", "analyst", "only for --trading"),
        ("replay", "orchestrator --trading", "with the scope propose"),
        ("read", "venue --api http://example.com", "unencrypted"),
        ("read", "venue --api http://127.0.0.1:1", "check that `quorum serve` runs"),
        ("read", "orchestrator --also b=https://example.com", "QUORUM_TOKEN_B"),
        ("read", "orchestrator --also main=https://example.com", "each deployment once"),
    ],
)
def test_refuses_to_start(
    server: Server, monkeypatch: pytest.MonkeyPatch, scope: Scope, command: str, sentence: str
) -> None:
    monkeypatch.setenv("QUORUM_TOKEN", server.token(scope))
    kind, *options = command.split()
    assert sentence in refusal("ops", "mcp", kind, "--api", server.url, *options)


def test_the_best_venue_has_the_best_fresh_price_after_costs(client: httpx2.Client, book: str) -> None:
    base = msgspec.json.decode(client.get(f"/api/v1/books/{book}/account").content, type=AccountView)
    base = replace(base, status="running", accepts_orders=True, positions=[], venue_orders=[], slippage_bps=0)
    fresh = replace(base.tickers[0], is_stale=False, priced_at=base.at, may_open=["long", "short"])

    def account(name: str, price: float, fee_bps: float = 0, **ticker: Any) -> AccountView:
        return replace(base, book=name, tickers=[replace(fresh, price=price, taker_bps=fee_bps, **ticker)])

    def ranked(target: Direction, *accounts: AccountView) -> list[tuple[str, float]]:
        offers, skipped = rank([("main", each) for each in accounts], fresh.instrument, target)
        assert len(offers) + len(skipped) == len(accounts)
        return [(offer.book, round(offer.net_price, 4)) for offer in offers]

    plain = account("plain", 100.1)
    costly = account("fee", 100, 50), account("spread", 100, quote=QuoteView(99.8, 100.7, 1, 1, base.at))
    assert ranked("long", *costly, plain) == [("plain", 100.1), ("fee", 100.5), ("spread", 100.7)]
    assert ranked("short", *costly, plain) == [("plain", 100.1), ("spread", 99.8), ("fee", 99.5)]
    unusable = (
        account("stale", 90, is_stale=True),
        account("lagging", 90, priced_at=base.at - 61 * NS_PER_S),
        account("halted", 90, may_open=[]),
        replace(account("paused", 90), status="paused"),
        replace(account("off", 90), accepts_orders=False),
    )
    assert ranked("long", *unusable, plain) == [("plain", 100.1)]
    with pytest.raises(QuorumError, match="others with real money"):
        ranked("long", plain, replace(plain, real_money=True))
    for other in (account("future", 90, multiplier=Decimal(5)), replace(plain, currency="EUR")):
        with pytest.raises(QuorumError, match="different currencies or contract sizes"):
            ranked("long", plain, other)
