"""Fixtures of a server with a finished run."""

from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest

from quorum.replay.synthetic import Scenario
from tests.support.api.serving import Server, serving
from tests.support.cli.league_folder import Voter, league_folder
from tests.support.cli.mornings import invented_bars
from tests.support.cli.synthetic_run import synthetic_run

ASKED_DAYS = "2026-02-02", "2026-02-03", "2026-02-04", "2026-02-05", "2026-02-13"


@pytest.fixture(scope="session")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a week's backtest, with an attack by fake news. Tests must not change it."""
    return synthetic_run(tmp_path_factory.mktemp("served") / "demo", Scenario(days=7, fake_news=True))


@pytest.fixture(scope="session")
def ask_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder of `quorum ask` over `ASKED_DAYS`, in which one of three voters leaves. Tests must not change it."""
    voters = {
        "seer": Voter(1.0, "{action} on {symbol}: <img src=x onerror=alert(1)></script>"),
        "fool": Voter(0.0, "Words. " * 500),
        "gone": Voter(None, mornings=slice(2)),
    }
    bars = {symbol: invented_bars(symbol) for symbol in ("NVDA", "SPY")}
    return league_folder(tmp_path_factory.mktemp("mornings"), voters, bars, ASKED_DAYS)


@pytest.fixture(scope="module")
def server(run: Path) -> Iterator[Server]:
    with serving(run) as running:
        yield running


@pytest.fixture(scope="module")
def book(server: Server) -> str:
    """The id of the served run."""
    return server.sources.all()[0].id


@pytest.fixture(scope="module")
def client(server: Server) -> httpx2.Client:
    """A program that may read and replay."""
    return server.client("replay")
