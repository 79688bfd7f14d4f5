"""A live gateway answers a second round after a restart, from what is left of the same budget."""

import json
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.schemas.book.book import Book
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.book.voting import ConsensusSettings
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import QuestionAsked, VerdictGiven
from quorum.streams.transports.embedded.gateway import EmbeddedGateway
from tests.support.agents.builders import make_book
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.patience import wait_for
from tests.support.replay import cassettes
from tests.support.streams.transports.embedded.rig import Rig, running


def said(prompt: str) -> str:
    action = "BUY" if "Oslo" in prompt and "second round" not in prompt else "SELL"
    return json.dumps({"action": action, "confidence": 1, "reasoning": "It is plain."})


def serve(rig: Rig, book: Book, answers: int) -> None:
    """Start a gateway on all questions so far, and stop it after so many answers."""
    gateway = EmbeddedGateway(rig.log, lambda: rig.now, [book])
    with closing(gateway.open()) as answering:
        gateway.answer(answering, rig.events(QuestionAsked))

        def is_done() -> bool:
            answering.step()
            return answering.count >= answers

        wait_for(is_done)
    rig.settle()


@pytest.mark.slow
@pytest.mark.parametrize("has_budget", [True, False])
def test_a_live_second_round(tmp_path: Path, has_budget: bool) -> None:
    with stub_model() as stub:
        stub.answer = said
        book = cassettes.book(stub, budget=BudgetSettings(per_day_usd=Decimal(5)), instruments=make_book().instruments)
        book = replace(
            book,
            models={"one": book.models["one"], "two": replace(book.models["two"], inputs=("chart",))},
            analysts=replace(book.analysts, models=("one", "two"), every_min=500_000, deadline_s=600, on_news=True),
            consensus=ConsensusSettings(second_round=True),
        )
        with running(book) as rig:
            rig.trade(2)
            rig.send(NewsPublished(**rig.stamp(), key="BTC", source="wire", title="Miners meet in Oslo"))
            rig.settle()
            serve(rig, book, 2)
            spent = sum(each.cost_usd for each in rig.entries(VerdictGiven))
            serve(rig, book if has_budget else replace(book, budget=replace(book.budget, per_day_usd=spent or None)), 1)
            results = [x.action for x in rig.events(ConsensusReached)], [x.reason for x in rig.events(ConsensusFailed)]
            assert (stub.calls, *results) == ((3, ["SELL"], []) if has_budget else (2, [], ["no_quorum"]))
            rig.audit(tmp_path / "run")
