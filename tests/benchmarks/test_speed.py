"""`make bench` fails on a worse ratio, on other trades and on a broken case."""

from __future__ import annotations

import json
import os
import sys

import pytest

from benchmarks import speed
from benchmarks.universe import Used, measured


@pytest.mark.parametrize(("factor", "failures"), [(1.3, 0), (1.4, 1)])
def test_fails_if_a_ratio_is_a_third_worse(
    factor: float, failures: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def daily(_: speed.Cases) -> speed.Timed:
        return speed.Timed(Used(factor * json.loads(speed.RECORDED.read_text())["daily"]), 1.0)

    def broken(_: speed.Cases) -> speed.Timed:
        return speed.Timed(measured(sys.executable, "-c", "exit('no data')"), 1.0)

    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.setattr(speed, "ROWS", dict.fromkeys((broken, daily), ("case", "peer")))
    first, *others = speed.run(["broken", "daily"])
    assert first.endswith("no data")
    assert len(others) == failures
    assert "peer, 1 s" in capsys.readouterr().out


@pytest.mark.parametrize("printed", ["3 100.0", "2 100.02", "2 nan"])
def test_a_peer_must_make_the_same_trades(printed: str) -> None:
    speed.check_same("peer", "2 100.001", fills=3, equity=100.0)
    with pytest.raises(SystemExit):
        speed.check_same("peer", printed, fills=3, equity=100.0)
