"""From a ticker to a verdict with a real language model behind llama.cpp's server."""

from pathlib import Path

import pytest

from quorum.connectors.models.prompts import render
from quorum.runs.log import JOURNAL, log_sha256_of
from quorum.runs.rundir import RunDir
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven
from tests.support.cli.commands import quorum
from tests.support.cli.tickers import NEW, sources
from tests.support.connectors.sources.services import Article
from tests.support.local.programs import require
from tests.support.local.servers import serving

pytest.importorskip("convert_hf_to_gguf", reason="`make local-model` builds an environment for the real model")


def test_two_days_are_asked_once_and_audited(weights: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require("llama-server")
    days = ("--from", "2024-03-05", "--to", "2024-03-08")
    run = RunDir(tmp_path / "run")
    replay = "replay", "nvda.yaml", "--set", "models.small.temperature=0", "--out", run.root
    with sources(tmp_path, monkeypatch) as services, serving("llama-server", weights, tmp_path) as endpoint:
        services.articles.append(Article("2024-03-07T12:00:00Z", "Nvidia restates its revenue"))
        assert (done := quorum(*NEW, *days, "--model", f"llama-server:small@{endpoint}")).code == 0, done
        assert (done := quorum(*replay)).code == 0, done
    asked = [str(render(each.requests()[0])) for each in run.events("verdict-requests", QuestionAsked)]
    assert [("22.1" in each, "19.7" in each) for each in asked] == [(True, False), (False, True)]
    assert len(list(run.events(JOURNAL, VerdictGiven))) == 2, done
    first = log_sha256_of(run.root)
    assert quorum(*replay).code == quorum("audit", run.root).code == 0  # the server is gone
    assert log_sha256_of(run.root) == first
