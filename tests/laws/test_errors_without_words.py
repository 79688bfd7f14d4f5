"""Retries, exit codes, caveats, the API's answers and a page's ways out are the same whatever an error says.

Each test runs twice: with the real sentences, and with nonsense in their place.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from msgspec import to_builtins
from msgspec.structs import replace

from quorum.cli.ways_out import record_of
from quorum.connectors.extras import command_for, missing_package
from quorum.connectors.models import client
from quorum.connectors.models.client import failure_of
from quorum.connectors.models.http_errors import no_connection, refusal_in
from quorum.connectors.models.provider import malformed
from quorum.importers.files.run import read_batches
from quorum.importers.files.settings import ImportSettings
from quorum.replay.cassette import ask_models
from quorum.replay.cassette.gateway import failed_like
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.migrations.verdicts import with_code
from tests.support.api.prices import daily_csv
from tests.support.api.workbench import desk, served
from tests.support.cli.commands import quorum
from tests.support.connectors.models.asking import PRICES, question
from tests.support.connectors.models.faults import GOOD
from tests.support.connectors.models.servers import ChatWire, Server, made, serving
from tests.support.nonsense import NONSENSE, garble_errors
from tests.support.patience import PATIENCE_S
from tests.support.pinned import pinned
from tests.support.replay.archives import BTC, archive, bar
from tests.support.runs.caveats import caveat_codes

__all__ = ["desk", "served"]

WIRE = ChatWire()
MAX_FAILURES = 3


@pytest.fixture(params=["sentences", "nonsense"])
def is_garbled(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> bool:
    if request.param == "nonsense":
        garble_errors(monkeypatch)
    return request.param == "nonsense"


@pytest.fixture
def provider(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """Serve the one model of `book.yaml`, which has a few questions."""
    monkeypatch.setattr(client, "WAIT_S", 0.001)
    monkeypatch.setattr(ask_models, "MAX_FAILURES", MAX_FAILURES)
    archive(
        tmp_path / "archive", bars=[bar(BTC, n, 100.0 + n % 2, open=100.0, high=101.0, low=99.0) for n in range(120)]
    )
    with serving() as server:
        model = {"kind": "openai", "model_id": "x", "endpoint": WIRE.endpoint(server), "max_concurrent": 1, **PRICES}
        book = {
            "name": "b",
            "archive": "archive",
            "instruments": [{"id": BTC}],
            "features": {"ema_fast": 3, "ema_slow": 40},
            "models": {"m": model},
            "analysts": {"models": ["m"], "deadline_s": int(PATIENCE_S)},
            "consensus": {"agree": 1},
            "strategy": {"rule": "none"},
        }
        (tmp_path / "book.yaml").write_text(yaml.safe_dump(to_builtins(pinned(book))))
        yield server


def replay(folder: Path):
    return quorum("replay", folder / "book.yaml", "--cassette", folder / "c", "--yes", "--out", folder / "run")


@pytest.mark.parametrize(
    ("status", "message", "calls"),
    [
        (401, "invalid key", 1),  # the account is at fault, so the first failure stops the recording
        (429, "free-models-per-day", 1),
        (404, "no such model", MAX_FAILURES),  # the request is, so each question is asked once
    ],
)
def test_a_recording_stops_after_the_same_calls(is_garbled, provider, tmp_path, status, message, calls):
    provider.plays([made({"error": {"message": message}}, status)])
    result = replay(tmp_path)
    assert (result.code, len(provider.requests)) == (1, calls)
    assert (NONSENSE in result.err) == is_garbled


def test_a_run_counts_failures_by_their_reason(is_garbled, provider, tmp_path, monkeypatch):
    monkeypatch.setattr(ask_models, "MAX_FAILURES", 100)
    provider.plays([WIRE.votes(GOOD), WIRE.refuses()])
    assert replay(tmp_path).code == 0
    summary = json.loads((tmp_path / "run" / "summary.json").read_text("utf-8"))
    assert list(summary["questions"]["silent"]["m"]) == ["refused"]
    assert "model_failed" in caveat_codes(summary)
    assert (NONSENSE in (tmp_path / "run" / "log" / "journal.jsonl").read_text("utf-8")) == is_garbled


@pytest.mark.parametrize(
    ("draft", "code", "setting"),
    [
        ({"settings": {"risk.order_pct": -1}}, "out_of_bounds", "risk.order_pct"),
        ({"settings": {"risk.order_pct": "5%"}}, "not_a_number", "risk.order_pct"),
        ({"settings": {"risk.sizing": "much"}}, "invalid_choice", "risk.sizing"),
        ({"settings": {"risk.ordr_pct": 5}}, "unchangeable", "risk.ordr_pct"),
        ({"name": "No Name"}, "book", "name"),
        ({"start": "2024-02-01", "end": "2024-01-01"}, "empty_period", "end"),
    ],
)
def test_the_api_names_the_field_of_an_error(is_garbled, desk, draft, code, setting):
    problem = desk.client.post("/api/v1/drafts", json={"base": "b.yaml"} | draft).json()["problems"]["replay"]
    assert (problem["code"], problem["facts"]["setting"]) == (code, setting)
    assert (problem["detail"] == NONSENSE) == is_garbled

    answer = desk.start(**draft)
    assert (answer.status_code, answer.json()) == (400, problem)
    assert str(desk.root) not in answer.text


@pytest.mark.usefixtures("is_garbled")
def test_every_refusal_of_the_api_has_a_code(desk):
    answers = [
        desk.client.get("/api/v1/books/run:none/state"),
        desk.client.post("/api/v1/tickers", json={"ticker": "no ticker"}),
        desk.server.client("replay").get("/api/v1/workspace"),
    ]
    codes = [(answer.status_code, answer.json()["code"]) for answer in answers]
    assert codes == [(404, "not_found"), (422, "invalid_request"), (403, "forbidden")]
    assert answers[1].json()["facts"]["place"] == ["body", "ticker"]


@pytest.mark.usefixtures("is_garbled")
def test_a_failed_import_offers_the_option_that_it_lacks(tmp_path):
    (tmp_path / "TOY.csv").write_bytes(daily_csv(dates="%Y|%d|%m"))
    with pytest.raises(ArchiveError) as raised:
        read_batches(tmp_path / "TOY.csv", tmp_path, ImportSettings())
    failed = record_of(str(raised.value), raised.value)
    assert (failed.code, [way.name for way in failed.ways_out]) == ("missing_option", ["time-format"])


@pytest.mark.usefixtures("is_garbled")
def test_a_missing_package_offers_its_command_even_from_within_another_error():
    outer = BookError("a model cannot start")
    outer.__context__ = missing_package(ArchiveError, "pypdf")
    failed = record_of(str(outer), outer)
    assert (failed.code, failed.install) == ("not_installed", command_for("pypdf"))


@pytest.mark.parametrize(
    ("error", "stored"),
    [
        (refusal_in({}, 401), "the key is not accepted (HTTP 401)"),
        (refusal_in({}, 404), "there is no such model or address, as when an endpoint lacks its /v1 (HTTP 404)"),
        (refusal_in({}, 503), "the provider fails (HTTP 503, overloaded)"),
        (no_connection(), "no connection to the provider"),
        (malformed(""), "The reply does not fit the form."),
    ],
)
def test_a_failure_that_was_stored_as_a_sentence_gets_todays_code(error, stored):
    today = replace(failed_like(failure_of(error), question(), 0), detail=stored)
    assert today.code
    assert with_code(replace(today, code=None, http_status=0)) == today
