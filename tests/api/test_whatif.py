"""Compare and what-if through the API: the result, the limits, and hostile requests."""

import asyncio
import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import httpx2
import msgspec
import pytest

from quorum.api.listing import ServedBook
from quorum.api.routes import whatif
from quorum.replay.difference import child_process
from quorum.schemas.book.code import Code
from tests.support.api.serving import Server, serving
from tests.support.patience import PATIENCE_S, wait_for


@pytest.fixture
def url(book: str) -> str:
    return f"/api/v1/books/{book}/what-if"


@pytest.mark.slow
def test_a_what_if_becomes_a_run_whose_comparison_is_cached(
    client: httpx2.Client, book: str, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "msgspec.py").write_text("raise SystemExit('imported from the working directory')")
    monkeypatch.chdir(tmp_path)
    form = {each["setting"]: each["value"] for each in client.get(url).json()["settings"]}
    result = client.post(url, json={"settings": form | {"risk.order_pct": 5}}).raise_for_status().json()
    assert {each["recorded_pct"] for each in result["answers"]} == {100}
    assert result["comparison"]["settings"] == [{"setting": "risk.order_pct", "a": "20.0", "b": "5.0"}]
    first = result["comparison"]["first"]
    assert (first["type"], first["fields"][0]["field"]) == ("TradeApproved", "quantity")
    assert client.get(f"/api/v1/books/{result['book']}/why", params={"event": first["b"]["id"]}).status_code == 200
    reverse = {"a": result["book"], "b": book}
    assert client.get("/api/v1/compare", params=reverse).json()["first"]["a"] == first["b"]
    monkeypatch.delattr(whatif, "in_child")
    assert client.get("/api/v1/compare", params=reverse).status_code == 200
    page = client.get("/api/v1/compare", params={"a": book, "b": result["book"], "offset": 3, "limit": 2}).json()
    assert page["decisions"] == result["comparison"]["decisions"][3:5]


PATHS = """archive name on_unrecorded risk risk.code risk.code.source strategy.rule strategy.with analysts.prompt
    analysts.models models.vader.kind models.vader.endpoint models.vader.api_key_env models.x.code budget.per_day_usd
    instruments.0.id operators.eve __class__ risk.order_pct.x strategy.with.x analysts.screen strategy.mode cash"""
HOSTILE: list[object] = [
    *({"settings": {path: "../evil.py"}} for path in PATHS.split()),
    *({"settings": {"risk.max_order_notional": x}} for x in (-1, 10**400, float("nan"), True, [1], {"a": 1}, "\ud800")),
    *({"settings": {"cash": x}} for x in ("NaN", "sNaN", "1e999999999", None)),
    *({"rule": x} for x in ("evil.py", "/etc/passwd", "../library/pairs", "", "x" * 101, {"source": "import os"})),
    *({"models": [x, "trend"]} for x in ("openai", "python", "trend", "http://evil", {"kind": "openai"})),
    {"settings": {"\ud800": 1}},
    {"archive": "s3://evil"},
    [],
]


def test_hostile_requests_start_no_process(server: Server, url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(whatif, "in_child")
    client = server.client("replay")
    for body in HOSTILE:
        answer = client.post(url, content=json.dumps(body), headers={"content-type": "application/json"})
        assert answer.status_code in (400, 422), body
    assert server.client("propose", name="other").post(url, json={}).status_code == 403
    assert client.get("/api/v1/compare", params={"a": "/etc", "b": "run:.."}).status_code == 404


@pytest.mark.parametrize("files", [None, ()])
def test_a_strangers_rule_is_not_run(run: Path, tmp_path: Path, files: tuple[()] | None) -> None:
    forged = shutil.copytree(run, tmp_path / "forged")
    code = msgspec.structs.replace(Code.of("x.py", f"open({str(tmp_path / 'ran')!r}, 'w')"), files=files)
    book = json.loads((run / "book.json").read_text()) | {"strategy": {"rule": code}}
    (forged / "book.json").write_bytes(msgspec.json.encode(book))
    with serving(forged) as server:
        client = server.client("replay")
        url = "/api/v1/books/run:forged/what-if"
        assert "quorum strategy trust" in client.post(url, json={"rule": client.get(url).json()["rule"]}).text
    assert not (tmp_path / "ran").exists()


@pytest.mark.slow
def test_the_place_of_a_missing_archive_is_not_revealed(run: Path, tmp_path: Path) -> None:
    moved = shutil.copytree(run, tmp_path / "moved")
    for file in moved.glob("*.json"):
        file.write_text(file.read_text().replace(str(run.parent / "archive"), "private/prices"))
    with serving(moved) as server:
        detail = server.client("replay").post("/api/v1/books/run:moved/what-if", json={}).json()["detail"]
    assert "archive was not found" in detail
    assert "private" not in detail


def test_a_live_book_is_told_how_to_get_a_run(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server.sources, "find", Mock(return_value=ServedBook(id="live:x", kind="live", name="x")))
    assert "quorum replay" in server.client(name="reader").get("/api/v1/books/live:x/what-if").json()["detail"]


@pytest.mark.parametrize(("limit", "value", "expected"), [("MAX_S", 0, "stopped"), ("MAX_FILE_BYTES", 10**6, "large")])
@pytest.mark.slow
def test_a_what_if_ends_at_a_limit_and_leaves_nothing(
    run: Path, url: str, tmp_path: Path, limit: str, value: int, expected: str
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(child_process, limit, value)
        patch.setattr("tempfile.tempdir", str(tmp_path))
        with serving(run) as server:
            assert not list(tmp_path.glob("quorum-what-if-*")), "a kill would leave it behind"
            assert expected in server.client("replay").post(url, json={}).json()["detail"]
            assert [list(root.iterdir()) for root in tmp_path.glob("quorum-what-if-*")] == [[]]


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["MAX_KEPT", "MAX_KEPT_BYTES"])
def test_only_so_many_run_and_are_kept(run: Path, url: str, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    started: list[Path] = []
    may_end = threading.Event()

    async def copy(work: partial[object]) -> object:
        started.append(shutil.copytree(run, work.args[-1]))
        await asyncio.to_thread(may_end.wait, PATIENCE_S)
        return Mock(page=dict)

    monkeypatch.setattr(whatif, "in_child", copy)
    monkeypatch.setattr(whatif, limit, 1)
    with serving(run) as server, ThreadPoolExecutor() as pool:
        client = server.client("replay")
        running = [pool.submit(client.post, url, json={}) for _ in range(whatif.MAX_RUNNING)]
        wait_for(lambda: len(started) == whatif.MAX_RUNNING)
        assert (client.post(url, json={}).status_code, client.get(url).status_code) == (429, 200)
        may_end.set()
        assert {each.result().status_code for each in running} == {200}
        assert (len(server.sources.all()), sum(out.exists() for out in started)) == (2, 1)
    assert not started[0].parent.exists()
