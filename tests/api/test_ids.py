"""An id means one folder or one log, whatever else a server finds and whenever it finds it."""

import json
import shutil
import time
from pathlib import Path

import pytest

from quorum.api.run_folders import RunFolders
from quorum.cli.live.continuing import _masked
from quorum.schemas.codec import encode
from quorum.schemas.events.market import TradeTicked
from tests.support.agents.builders import BTC, make_book
from tests.support.api.serving import serving
from tests.support.streams.transports.embedded.rig import running

FOLDERS = "runs/demo", "out/demo/run", "out/x/demo", "runs/run", "runs/a b", "runs/a-b", "runs/苹果", "runs/测试"


def ids_in(workspace: Path) -> dict[str, str]:
    return {each.shown_folder: each.id for each in RunFolders([], workspace).all()}


def test_an_id_depends_on_no_other_run_and_moves_with_the_workspace(run: Path, tmp_path: Path) -> None:
    alone = {}
    for n, folder in enumerate(FOLDERS):
        for workspace in (tmp_path / str(n), tmp_path / "all"):
            (workspace / folder).mkdir(parents=True)
            shutil.copy(run / "book.json", workspace / folder)
        alone |= ids_in(tmp_path / str(n))
    assert ids_in(tmp_path / "all") == alone
    assert (len(set(alone.values())), alone["runs/demo"]) == (len(FOLDERS), "run:demo")


def test_a_name_reads_the_only_run_that_has_it_and_deletes_none(run: Path, tmp_path: Path) -> None:
    with serving(workspace=tmp_path) as server:
        client = server.client("work")
        shutil.copytree(run, tmp_path / "out/demo/run")
        assert client.get("/api/v1/books/run:demo/state").status_code == 200
        assert client.delete("/api/v1/results/run:demo").status_code == 404
        shutil.copytree(run, tmp_path / "out/old/demo")
        assert "2 runs are called run:demo" in client.get("/api/v1/books/run:demo/state").text


def test_posted_prices_reach_the_books_that_are_running(tmp_path: Path) -> None:
    now = time.time_ns()
    with running(make_book(name="down", models=0), now) as down:
        down.trade(1)
    with running(make_book(name="up", models=0), now) as up, serving(workspace=tmp_path) as server:
        up.trade(1)
        tick = TradeTicked(id="posted", key=BTC, occurred_at=now, observed_at=now, price=1_000.0, size=1.0)
        answer = server.client("publish").post("/api/v1/events", json=[json.loads(encode(tick))])
        assert answer.json() == {"count": 1}
        up.trade(1)
        assert "posted" in {each.id for each in up.entries(TradeTicked)}
    with running(make_book(name="down", models=0), now) as continued:
        continued.trade(1)
        assert "posted" not in {each.id for each in continued.entries(TradeTicked)}


@pytest.mark.parametrize("address", ["s3://ann:secret@lake/a", "https://venue.test/ws?key=secret"])
def test_the_command_that_continues_a_book_has_no_secret_of_an_address(address: str) -> None:
    assert ("secret" in _masked(address), "***" in _masked(address)) == (False, True)
