"""A live portfolio on paper rebalances through restarts, and its log passes an audit."""

from pathlib import Path

import pytest

from quorum.schemas.events.verdicts import QuestionAsked
from quorum.user_code.trust import trust
from tests.support.agents.answers import verdict
from tests.support.agents.builders import BTC
from tests.support.agents.voted_weights import book_of
from tests.support.cli.commands import quorum
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book
from tests.support.streams.transports.embedded.rig import running


@pytest.mark.slow
def test_a_portfolio_follows_its_weights_through_restarts(tmp_path: Path) -> None:
    code = portfolio_file("return [0.2 if price > 1000 else 0.1]", 'price=close.of("BTC")', 'every="2 bars"')
    trust(code)
    (tmp_path / code.file).write_text(code.source)
    with running(rule_book(code, features={"bar_s": 1}, venue={"latency_ms": 5})) as rig:
        for price, quantity in ((1000.0, 10), (1001.0, 20), (1000.0, 10)):
            rig.trade(8, price)
            assert round(rig.position) == quantity
            rig.restart()
        assert quorum("books", "export", rig.log.book, "--out", tmp_path / "run").code == 0
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / code.file).code == 0


@pytest.mark.slow
def test_voted_weights_are_traded_after_a_restart_in_the_middle_of_the_vote(tmp_path: Path) -> None:
    book = book_of(instruments=[{"id": BTC}], features={"bar_s": 1}, venue={"latency_ms": 5})
    with running(book) as rig:
        rig.trade(61, 1000.0)
        for request, weight in zip(rig.events(QuestionAsked)[-1].requests(), (1.0, 0.1, 0.2), strict=True):
            rig.send(verdict(request, "HOLD", book=book.name, weights={BTC: weight}, **rig.stamp()))
            rig.trade(2, 1000.0)
            rig.restart()
        assert round(rig.position) == 20
        rig.audit(tmp_path / "run")
