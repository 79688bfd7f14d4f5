"""Backtests of books whose language models and documents are stand-ins."""

from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from msgspec.structs import replace

from quorum.connectors.documents.library import Document, Library
from quorum.connectors.voters.protocol import Opinion, computed
from quorum.runtime.allowance import COMMAND
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.errors import ArchiveError
from tests.support.connectors.documents.libraries import word_counts
from tests.support.replay.market import START, Market
from tests.support.settings.harness import FRAMES, logged

CONSTANT = {"bull": "BUY", "bear": "SELL", "mute": "HOLD"}
VOTING = (*CONSTANT, "seer")
"""The seer foresees the waves of `on_waves` for four hours, and is then always wrong."""


def _wave(minute):
    return 1_000 + abs(minute % 20 - 10)


class _Scripted:
    def answer(self, request, within_s):
        minute = (request.observed_at - START) // NS_PER_MIN
        foreseen = "BUY" if (_wave(minute + 2) > _wave(minute)) == (minute < 240) else "SELL"
        return computed(Opinion(action=CONSTANT.get(request.model, foreseen), confidence=0.8, reasoning="As always."))


def answered_by_script(book, frames=FRAMES):
    """Return the log of a backtest in which a script answers for the language models."""
    with patch("tests.support.replay.market.offline_voters", lambda _: dict.fromkeys(VOTING, _Scripted())):
        return logged(replace(book, on_unrecorded="ask"), frames)


def on_waves(book):
    market = Market(seed=1, minutes=300, instruments=1)
    market.values[:, :4] = _wave((market.number - START) // NS_PER_MIN + 1)[:, None]
    return answered_by_script(replace(book, instruments=book.instruments[:1]), tuple(market.frames()))


def searched(book):
    """Return the log of a backtest with a library whose searches cost money. Its passages name its file."""
    COMMAND.open()
    with TemporaryDirectory() as folder, word_counts():
        path = Path(folder, Path(book.documents.library).name)
        passages = {n: f"Rule {n} of {path.name}: trade small." for n in range(1, 5)}
        Library(path, create_with="titan").add(Document("rules", "market", 1, "desk", "Rules", passages))
        try:
            return logged(replace(book, documents=replace(book.documents, library=str(path))))
        except ArchiveError as error:
            return str(error)
