"""`quorum serve` and `quorum ops token`, as a user runs them."""

import getpass
import os
import pty
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import Mock

import httpx2
import pytest

from quorum.api.security.credentials import CredentialFolder
from quorum.api.served_books import ServedBooks
from quorum.api.server import listen
from quorum.connectors.extras import EXTRA_OF
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.control import TradeRequested
from tests.support.agents.builders import make_book
from tests.support.api.serving import serving
from tests.support.cli.commands import quorum, refusal
from tests.support.patience import PATIENCE_S
from tests.support.streams.transports.embedded.rig import running


@pytest.fixture(autouse=True)
def _tokens(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_TOKEN_DIR", str(tmp_path / "tokens"))


@pytest.mark.slow
def test_serves_a_run_with_no_extra_and_stops_with_a_stream_open(run: Path) -> None:
    missing = dict.fromkeys(EXTRA_OF)
    program = f"import sys; sys.modules.update({missing}); from quorum.cli.main import run; run()"
    command = [sys.executable, "-c", program, "serve", str(run.parent), "--port", "0"]
    terminal, out = pty.openpty()
    with subprocess.Popen(command, stdout=out, stderr=subprocess.PIPE) as process, os.fdopen(terminal) as shown:
        os.close(out)
        try:
            url, _, secret = shown.readline().split()[1].partition("/login#")
            headers = {"connection": "close"}  # an idle connection would time out on a busy machine
            with httpx2.Client(base_url=url, headers=headers, timeout=PATIENCE_S, trust_env=False) as browser:
                assert browser.post("/login", json={"secret": secret}).is_success
                (listed,) = browser.get("/api/v1/books").json()["runs"]
                compared = browser.get("/api/v1/compare", params={"a": listed["id"], "b": listed["id"]})
                assert compared.is_success, "routes that are imported late have their lifespans too"
                assert browser.get("/api/v1/nothing").status_code == 404
                with browser.stream("GET", "/api/v1/stream"):
                    process.send_signal(signal.SIGINT)
                    assert process.communicate(timeout=PATIENCE_S)[1].strip() == b""
        finally:
            process.kill()
    assert process.returncode == 130


def test_refuses_addresses_that_cannot_work(run: Path) -> None:
    with listen("127.0.0.1", 0) as taken:
        assert "is in use" in refusal("serve", run, "--port", str(taken.getsockname()[1]))
    assert "needs --url" in refusal("serve", run, "--host", "0.0.0.0")
    assert "not the address of a server" in refusal("serve", run, "--url", "https://example.com/quorum")


def test_a_cluster_that_does_not_answer_is_one_sentence(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ServedBooks, "running", Mock(side_effect=KafkaError("Kafka does not answer")))
    ended = quorum("serve", run, "--port", "0")
    assert (ended.code, ended.err) == (3, "quorum: Kafka does not answer\n")
    assert "/login#" not in ended.out, "only a terminal is shown a link"


def test_tokens_are_issued_listed_and_revoked() -> None:
    secret = quorum("ops", "token", "bot", "--scope", "replay").out.strip()
    assert CredentialFolder().find("token", secret) is not None
    assert quorum("ops", "token").out.endswith("UTC  read,replay\n")
    assert "exists" in refusal("ops", "token", "bot")
    assert "no scope 'admin'" in refusal("ops", "token", "other", "--scope", "admin")
    assert "not a valid name" in refusal("ops", "token", "other", "--sign-as", "../ann")
    assert quorum("ops", "token", "--revoke", "bot").code == 0
    assert CredentialFolder().find("token", secret) is None
    assert "no token" in refusal("ops", "token", "--revoke", "bot")


def test_only_your_own_link_signs_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(getpass, "getuser", lambda: "me")
    for arguments in (["--link"], ["ann", "--link"], ["bob"], ["cron", "--sign-as", "bob"]):
        quorum("ops", "token", *arguments)
    assert {each.name: each.signs_as for each in CredentialFolder().all()} == {
        "me": "me",
        "ann": "",
        "bob": "",
        "cron": "bob",
    }


def test_the_running_book_is_served_beside_the_runs_and_its_equity_follows_the_price(
    run: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUM_PAPER_DIR", str(tmp_path / "paper"))
    book = make_book(name="btc", models=0, strategy={"rule": "external"}, risk={"manual_trades": True})
    with running(book, time.time_ns() // NS_PER_DAY * NS_PER_DAY) as rig:
        rig.trade(1, 40_000.0)
        rig.command(TradeRequested, instrument=book.instruments[0].id, target="long", stop_price=39_000.0)
        for price in (40_000.0, 40_100.0, 40_200.0, 40_300.0):
            rig.trade(60, price)

        with serving(run, workspace=tmp_path) as server:
            listed = server.client().get("/api/v1/books").json()
            chart = server.client().get("/api/v1/books/live:btc/chart", params={"interval_s": 60}).json()
    assert (len(listed["live"]), len(listed["runs"])) == (1, 1)
    equity = chart["equity"]["equity"][:4]
    assert equity == sorted(set(equity)), "all of this lies between two marks"
    assert "no book 'eth'" in refusal("serve", "--book=eth")
