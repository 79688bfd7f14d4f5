"""Fixtures of a server with a finished run."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest

from quorum.replay.synthetic import Scenario
from tests.support.api.serving import Server, serving
from tests.support.cli.synthetic_run import synthetic_run


@pytest.fixture(scope="session")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a week's backtest, with an attack by fake news. Tests must not change it."""
    return synthetic_run(tmp_path_factory.mktemp("served") / "demo", Scenario(days=7, fake_news=True))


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
