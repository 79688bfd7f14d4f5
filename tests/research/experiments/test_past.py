"""A warmed replay has the indicators of one that ran all along, and nothing else of it."""

from pathlib import Path

import pytest

from quorum.archive.reader.archive import open_archive
from quorum.books.files import build_book
from quorum.replay.backtest import Backtest, Data
from quorum.replay.warm_up import Past
from quorum.runs.log import NoLog
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.events.targets import TargetsStated
from tests.support.replay.archives import BTC, DAY, archive, bar

RULE = """
from quorum import rule
from quorum.indicators import atr

@rule
def wanted(bar, last, width=atr(3).every("1h")):
    print(width)
    return 1.0 + 0 * width
"""
MODEL = RULE.replace("@rule", "@columns(frame='numpy', history=1)").replace("rule", "columns").replace("last, ", "")
START = DAY + 300 * NS_PER_MIN


@pytest.mark.parametrize("code", [RULE, MODEL], ids=["rule", "model"])
def test_indicators_continue_from_the_rows_before_the_start(
    tmp_path: Path, code: str, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "mine.py").write_text(code)
    root = archive(tmp_path / "archive", bars=[bar(BTC, n, 100 + n % 71) for n in range(400)])
    settings = {"name": "slow", "instruments": [{"id": BTC}], "strategy": {"rule": "mine.py", "stop_atr": 2}}
    book = build_book(settings, tmp_path / "book.yaml")
    for since in (START, START - 60 * NS_PER_MIN):
        assert not Backtest(book, Data((), past=Past(root, book, START, since))).warmed
    states = []
    for start in (DAY, START):
        events: list[Event] = []
        data = Data(open_archive(root, book, start).frames(), past=Past(root, book, start))
        run = Backtest(book, data, sink=NoLog(events.append))
        assert run.warmed == (start == START)
        run.complete()
        assert any(isinstance(each, TargetsStated) for each in events), "the warm-up leaves no `last` behind"
        states.append((run.desk.instrument_list[0].market, capsys.readouterr().out.split()[-1]))
    assert states[0] == states[1]
