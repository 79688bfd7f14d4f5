"""A vote on the portfolio through the commands: a hosted model, a Python voter and a built-in one, behind a mask."""

import json
import re
from pathlib import Path

import pytest
import yaml

from quorum.runs.rundir import RunDir
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.cli.commands import ROOT, quorum
from tests.support.connectors.models.servers import ChatWire, serving
from tests.support.replay.archives import BTC, ETH, archive, bar


def out_of(*args: str | Path) -> str:
    result = quorum(*args)
    assert result.code == 0, result
    return result.out


@pytest.mark.slow
def test_it_is_recorded_once_and_can_be_explained_and_audited(tmp_path: Path) -> None:
    archive(
        tmp_path / "archive",
        bars=[bar(x, n, 100 + n * way / 100, volume=1e6) for n in range(70) for x, way in ((BTC, 1), (ETH, -1))],
    )
    book = tmp_path / "book.yaml"
    run = tmp_path / "run"
    cassette = ("--cassette", tmp_path / "cassette")
    out_of("new", book, "--rule", "portfolio_vote", "--archive", tmp_path / "archive")
    [voter] = re.findall(r"(?s)def vote\(.*?(?=```)", (ROOT / "docs" / "strategies.md").read_text())
    (tmp_path / "voter.py").write_text(voter)
    with serving() as server:
        answer = {"reasoning": "Spread it.", "weights": {"ASSET1": 0.3, "ASSET2": 0.3}, "confidence": 0.5}
        server.plays([ChatWire().votes(json.dumps(answer))])
        data = yaml.safe_load(book.read_text())
        data["models"]["own"] = {"kind": "python", "code": "voter.py"}
        data["models"]["gpt"] = {"kind": "openai", "model_id": "gpt-4o-mini", "endpoint": f"{server.url}/v1"}
        data |= {
            "analysts": {"models": list(data["models"]), "mask": True, "deadline_s": 600},
            "consensus": {"agree": 2},
        }
        data["features"] |= {"ema_fast": 2, "ema_slow": 4}
        book.write_text(yaml.safe_dump(data))
        out_of("replay", book, *cassette, "--out", run, "--log", "full", "--yes")
        calls = len(server.requests)
        out_of(
            "sweep", book, *cassette, "--vary", "risk.max_position_pct=10,50", "--workers", "1", "--out", tmp_path / "s"
        )
        assert len(server.requests) == calls
    order = next(RunDir(run).events("orders", OrderRequested))
    verdict = next(each for each in RunDir(run).events("journal", VerdictGiven) if each.model == "gpt")
    assert order.instrument == BTC
    assert "the vote rebalances to 30 % of equity (own 100 %, gpt 30 %)" in out_of("why", order.id, "--run", run)
    assert ": is the prompt above" in out_of("why", verdict.id, "--run", run, *cassette)
    assert BTC in (run / "weights.csv").read_text()
    assert "The portfolio gave it" in out_of("why", run)
    out_of("audit", run)
    assert "whole strategy" in out_of("explain", run, "--voters")
