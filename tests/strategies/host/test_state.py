"""What a strategy declares survives restarts and edits, and a function needs no file."""

import sys
from pathlib import Path
from typing import Any

import pytest

import quorum
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.streams.ops.warm_up_bars import histories
from tests.support.agents.builders import BTC, ETH, bar
from tests.support.agents.scene import Scene
from tests.support.cli.commands import EXAMPLES
from tests.support.strategies import models
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book, rule_file

Printed = pytest.CaptureFixture[str]
FITTED = """
import numpy as np
from quorum import history

class Fitted:
    def __init__(self, start):
        self.sums = np.full(1, start)
"""
SAMPLE = {"name": "cell", "archive": EXAMPLES / "archive", "instruments": [{"id": models.BTC}]}
FIVE_HOURS = quorum.history(300)


def fitting(start: float = 0.0, bars: int = 2, instruments: Any = (BTC, ETH)) -> Book:
    body = "fitted.sums += bar.close\nprint(*fitted.sums, *past.close)"
    return rule_book(rule_file(body, f"fitted=Fitted({start}), past=history({bars})", FITTED), instruments)


def test_each_instrument_keeps_its_own_object_and_history(capsys: Printed) -> None:
    scene = Scene(fitting())
    for n in 1, 2, 3:
        scene.moment(bar(n, n), bar(n, 10 * n, key=ETH))
        scene.restart()
    assert capsys.readouterr().out.endswith("6.0 2.0 3.0\n60.0 20.0 30.0\n")
    scene.change(fitting(bars=3, instruments=[ETH]))
    scene.send(bar(4, 40, key=ETH))
    scene.change(fitting(start=1.0, instruments=[ETH]))
    scene.send(bar(5, 50, key=ETH))
    assert capsys.readouterr().out == "100.0 20.0 30.0 40.0\n51.0 40.0 50.0\n"


def test_a_portfolio_keeps_its_state_and_its_schedule(capsys: Printed) -> None:
    scene = Scene(rule_book(portfolio_file("seen.append(1)\nprint(len(seen))", "seen=[]", 'every="2 bars"')))
    for n in range(1, 6):
        scene.send(bar(n, 100))
        scene.restart()
    assert capsys.readouterr().out == "1\n2\n3\n"


def test_a_pickle_from_another_machine_is_not_loaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    host = Scene(fitting()).host
    saved = host.snapshot()
    monkeypatch.setenv("QUORUM_TRUST_DIR", str(tmp_path / "other"))
    with pytest.raises(BookError, match="another machine"):
        host.restore(saved)


def test_state_that_cannot_be_saved_is_named() -> None:
    with pytest.raises(BookError, match="cannot be saved"):
        Scene(rule_book(rule_file("return LONG", "state=[lambda: 0]"))).host.snapshot()


@pytest.mark.slow
def test_a_live_book_starts_with_its_history(capsys: Printed) -> None:
    book = rule_book(rule_file("print(*past.close)", "past=history(90)", FITTED), [models.BTC])
    frame = models.first_rows(book, 200)
    given = histories(EXAMPLES / "archive", book, frame.observed_at.item(198) + 1, "ann")
    Scene(book).send(*given, frame.event(198, "", 0), frame.event(199, "", 0))
    assert [*map(float, capsys.readouterr().out.split())] == frame.values[110:, 3].tolist()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
def test_a_function_is_replayed_swept_and_debugged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lengths: list[int] = []
    monkeypatch.setattr(sys, "breakpointhook", lengths.append)

    @quorum.rule
    def cell(bar: quorum.Bar, last: float, past: Any = FIVE_HOURS, size: float = 1.0) -> Any:
        breakpoint(len(past))  # noqa: T100
        return size * (bar.close > past.close[-5])

    options: dict[str, Any] = {"rule": cell, "start": "2024-01-02", "end": "2024-01-02T01:00"}
    assert len(quorum.backtest(SAMPLE, out=tmp_path / "run", report=False, **options).trades)
    quorum.sweep(SAMPLE, {"strategy.with.size": [0.5, 1]}, out=tmp_path / "sweep", **options)
    assert lengths == [300] * 3 * (512 + 60)  # the lead-in, and the hour
