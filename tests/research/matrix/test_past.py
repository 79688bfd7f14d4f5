"""A warmed replay has the indicators of one that ran all along, and nothing else of it."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from quorum.agents.desk import Desk
from quorum.agents.series.graph import Wanted
from quorum.archive.reader.archive import open_archive
from quorum.replay.warm_up import Past
from quorum.schemas.base import NS_PER_MIN
from quorum.storage.book.files import build_book
from quorum.strategies.model import predictor_of
from quorum.strategies.runtime import REPLAY
from tests.replay.archives import BTC, DAY, archive, bar

RULE = """
from quorum import rule
from quorum.indicators import atr

@rule
def wanted(bar, last, width=atr(3).every("1h")):
    return 1.0
"""
MODEL = RULE.replace("@rule", "@model(files=[], load=dict)").replace("rule", "model").replace("last", "fitted")
START = DAY + 300 * NS_PER_MIN


@pytest.mark.parametrize("code", [RULE, MODEL], ids=["rule", "model"])
def test_indicators_continue_from_the_rows_before_the_start(tmp_path: Path, code: str) -> None:
    (tmp_path / "mine.py").write_text(code)
    root = archive(tmp_path / "archive", bars=[bar(BTC, n, 100 + n % 71) for n in range(400)])
    settings = {"name": "slow", "instruments": [{"id": BTC}], "strategy": {"rule": "mine.py"}}
    book = build_book(settings, tmp_path / "book.yaml")
    for since in (START, START - 60 * NS_PER_MIN):
        assert not Past(root, book, START, since).warm(Desk(book, REPLAY), predictor_of(book))
    states = []
    for start in (DAY, START):
        desk, predictor = Desk(book, REPLAY), predictor_of(book)
        assert Past(root, book, start).warm(desk, predictor) == (start == START)
        assert desk.strategy.runner is None or np.isnan(desk.strategy.runner.rewind()[0][0, -len(Wanted._fields)])
        [frame] = open_archive(root, book, start).frames()
        list(desk.apply_frame(frame, 1))
        own = (
            predictor.features.advance(frame)[-1, -1]
            if predictor
            else desk.strategy.runner and desk.strategy.runner.rewind()
        )
        states.append((desk.market.state.rows, own))
    np.testing.assert_equal(states[0], states[1])
