"""A served folder in which backtests can be started."""

import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import httpx2
import pytest
import yaml

from quorum.api.work.jobs import Job
from tests.support.api.serving import Server, serving
from tests.support.patience import wait_for
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars

PAID = {"kind": "openai", "model_id": "gpt-4o-mini"}
VOTING = {"analysts": {"models": ["one"]}, "consensus": {"agree": 1}}


@dataclass
class Desk:
    root: Path
    server: Server
    client: httpx2.Client

    def files(self) -> set[Path]:
        return set(self.root.rglob("*"))

    def write(self, **settings: object) -> None:
        book = {"name": "b", "archive": "archive", "instruments": [{"id": BTC}], "replay": {"allow": ["volume"]}}
        book |= settings
        (self.root / "b.yaml").write_text(yaml.safe_dump(book))

    def start(self, action: str = "replay", **draft: object) -> httpx2.Response:
        return self.client.post("/api/v1/jobs", json={"action": action, "base": "b.yaml"} | draft)

    def ended(self, started: httpx2.Response) -> Job:
        assert started.status_code == 200, started.text
        job: Job = self.server.app.state.jobs.find(started.json()["id"])
        wait_for(lambda: job.status != "running")
        return job


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Desk]:
    root = tmp_path_factory.mktemp("workspace")
    with serving(workspace=root, max_upload_bytes=200_000) as server:
        yield Desk(root, server, server.client("replay", "work", "operate"))


@pytest.fixture
def desk(served: Desk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Desk:
    monkeypatch.setenv("QUORUM_TRUST_DIR", str(tmp_path / "trusted"))
    monkeypatch.setenv("QUORUM_PAPER_DIR", str(tmp_path / "paper"))
    shutil.rmtree(served.root)
    bars(served.root / "archive", 300)
    served.write()
    return served
