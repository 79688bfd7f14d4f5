"""A caller that may spend has a live book ask its models: within the book's budget, once, and without a vote."""

import time
from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.api.predictions import analysis
from quorum.schemas.book.voters import BudgetSettings, Caps
from quorum.schemas.events.control import AnalysisRequested
from quorum.schemas.events.verdicts import NOTHING, VerdictRequested
from quorum.streams.supervisor.restart_loop import Threads
from quorum.streams.transports.embedded.gateway import EmbeddedGateway
from tests.support.agents.answers import no_verdict, verdict
from tests.support.agents.builders import BTC, bar, clock, make_book, make_input
from tests.support.agents.scene import Scene, all_of, kinds
from tests.support.api.serving import serving
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.patience import PATIENCE_S
from tests.support.replay import cassettes
from tests.support.streams.transports.embedded.rig import running
from tests.support.streams.transports.embedded.roles import _patient, recently, turning  # noqa: F401

PATH = "/api/v1/predictions/analyze"
BODY = {"symbol": "BTC", "ask": True}


def test_its_answers_change_nothing_that_the_book_does() -> None:
    book = make_book(breakers={"max_failed_verdicts_pct": 1})
    asked = Scene(book)
    untouched = Scene(book)
    command = make_input(AnalysisRequested, 0, book.name, operator="ann", instrument=BTC)
    assert kinds(asked.send(command)) == ["AlertRaised"]
    for scene in (asked, untouched):
        scene.send(clock(0), bar(1, 100.0))
    command = make_input(AnalysisRequested, 1, book.name, operator="ann", instrument=BTC)
    first, second, third = all_of(VerdictRequested, asked.send(command))
    assert asked.send(verdict(first), verdict(second), no_verdict(third)) == []
    one, other = (
        [replace(x, seq=0, id="-", cause="") for x in s.send(bar(90, 101.0), clock(90))] for s in (asked, untouched)
    )
    assert one == other != []


@pytest.mark.slow
def test_over_http(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(analysis, "PATIENCE_S", PATIENCE_S)
    with stub_model() as stub:
        budget = BudgetSettings(per_day_usd=Decimal(5), models={"two": Caps(per_day_usd=NOTHING)})
        book = cassettes.book(stub, budget=budget, instruments=make_book().instruments)
        book = replace(book, analysts=replace(book.analysts, every_min=500_000, deadline_s=600))
        with running(book, recently(5)) as rig, serving(event_log=rig.log) as server:
            rig.trade(2)
            assert server.client("replay", "operate", name="other").post(PATH, json=BODY).status_code == 403
            client = server.client("spend")
            with turning(rig), Threads() as threads:
                threads.run_once("gateway", EmbeddedGateway(rig.log, time.time_ns, [book]))
                for _ in range(2):
                    found = client.post(PATH, json=BODY, headers={"idempotency-key": "k"}).json()
                    assert [each["failure"] for each in found["fresh"]] == ["", "over_budget", ""]
            assert (stub.calls, found["vote"]) == (1, None)
            rig.audit(tmp_path / "run")
