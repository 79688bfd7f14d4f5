"""Sweeps from a page and their rows as runs, and the names, notes and deletion of results."""

import json
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.books.files import load_book
from quorum.runs.atomic_folder import NewFolder
from quorum.runs.rundir import RunDir
from quorum.runs.study import Study
from quorum.runs.swept_books import SWEPT, SweptBooks
from quorum.runs.trial_log import trial_log
from quorum.strategies.library import library
from quorum.user_code.code import read_code
from quorum.user_code.trust import trust
from tests.support.api.prices import daily_csv
from tests.support.api.workbench import PAID, VOTING, Desk, desk, served
from tests.support.cli.commands import quorum, refusal
from tests.support.connectors.models.stubmodel import stub_model

__all__ = ["desk", "served"]
pytestmark = pytest.mark.slow
VARY = {"strategy.with.buy": "30:45:5", "risk.order_pct": "10,2.5"}


@pytest.fixture
def toy(desk: Desk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Desk:
    """A workspace with the book toy.yaml, and an empty log of trials."""
    monkeypatch.setenv("QUORUM_TRIAL_LOG", str(tmp_path / "trials.sqlite"))
    monkeypatch.chdir(desk.root)
    Path("TOY.csv").write_bytes(daily_csv())
    succeed("import TOY.csv --into archives/toy", "new toy.yaml --rule rsi_reversion --archive archives/toy")
    return desk


def succeed(*commands: str) -> None:
    for command in commands:
        assert (done := quorum(*command.split())).code == 0, done


def listed(desk: Desk) -> dict[str, Any]:
    books = desk.client.get("/api/v1/books").json()
    return {each["id"]: each for each in books["runs"]} | dict(books["studies"])


def trials() -> set[str]:
    with closing(sqlite3.connect(trial_log())) as database:
        return {result for (result,) in database.execute("select result from trials")}


def test_a_row_of_a_sweep_opens_as_a_run_with_its_figures_and_is_no_new_trial(toy: Desk) -> None:
    draft = {"base": "toy.yaml", "vary": VARY, "settings": {"venue.taker_bps": 3}, "start": "2023-02-01"}
    assert toy.client.post("/api/v1/drafts", json=draft).json()["swept"] == 8
    assert toy.ended(toy.start("sweep", **draft)).result == "study:toy-sweep"
    rows = Study.read(Path("runs/toy-sweep")).rows
    tried = trials()
    assert len(rows) == 8 >= len(tried) > 1
    for rank, row in enumerate(rows, 1):
        succeed(f"replay runs/toy-sweep --row {rank}")
        summary = json.loads(Path(f"runs/toy-sweep-row-{rank}/summary.json").read_bytes())
        metrics = summary["metrics"] | {"pessimistic_return_pct": summary["pessimistic_return_pct"]}
        assert {name: metrics[name] for name in row.metrics} == row.metrics
    shutil.rmtree("runs/toy-sweep-row-7")
    url = "/api/v1/studies/study:toy-sweep/rows"
    assert toy.ended(toy.client.post(f"{url}/7")).result == "run:toy-sweep-row-7"
    again = toy.client.post(f"{url}/7").json()
    assert (again["status"], again["result"], trials()) == ("done", "run:toy-sweep-row-7", tried)
    succeed("audit runs/toy-sweep-row-7")
    assert [toy.client.post(f"{url}/{rank}").status_code for rank in (0, 9)] == [404, 404]
    assert toy.server.client("replay").post(f"{url}/1").status_code == 403


def test_a_row_keeps_the_defaults_that_follow_from_its_setting(toy: Desk) -> None:
    succeed("sweep b.yaml --vary features.bar_s=60,300,900 --workers 1")
    swept = SweptBooks.read(Path("runs/b-sweep"))
    for rank, row in enumerate(Study.read(Path("runs/b-sweep")).rows, 1):
        assert swept.book(rank) == load_book(Path("b.yaml"), [f"features.bar_s={row.setting['features.bar_s']}"])


def test_a_row_is_not_opened_on_other_data_or_with_a_strangers_code(toy: Desk, tmp_path: Path) -> None:
    succeed("sweep toy.yaml --vary strategy.with.buy=40,45 --workers 1")
    listed(toy)
    file = Path("runs/toy-sweep", SWEPT)
    url = "/api/v1/studies/study:toy-sweep/rows/1"
    written = file.read_text()
    theirs = json.loads(written)
    rule = Path("theirs.py")
    rule.write_text(library()["rsi_reversion"].source + "\nRAN = 1 / 0\n")
    theirs["best"]["strategy"]["rule"] = msgspec.to_builtins(read_code(rule))
    file.write_text(json.dumps(theirs))
    assert "not trusted" in toy.client.post(url).text
    file.write_text(written.replace('"inputs":{"archive":"archives/toy"', f'"inputs":{{"archive":"{tmp_path}"'))
    assert "outside the workspace" in toy.client.post(url).text
    file.write_text(written.replace('"inputs":{"archive":"archives/toy"', f'"inputs":{{"archive":"{"x" * 5_000}"'))
    assert "has moved" in toy.client.post(url).text
    file.write_text(written)
    shutil.rmtree("archives/toy")
    Path("TOY.csv").write_bytes(daily_csv(2))
    succeed("import TOY.csv --into archives/toy")
    assert toy.ended(toy.client.post(url)).facts == {"changed": [["bars", "TOY@file"]]}
    assert [each.name for each in Path("runs").iterdir()] == ["toy-sweep"]


def test_a_run_is_swept_over_its_own_period(toy: Desk) -> None:
    succeed("replay toy.yaml --from 2023-03-01 --set strategy.with.buy=45 --out runs/one")
    own = listed(toy)["run:one"]["summary"]["metrics"]["total_return_pct"]
    assert toy.ended(toy.start("sweep", base="run:one", vary={"strategy.with.buy": "45"})).error == ""
    assert Study.read(Path("runs/one-sweep")).rows[0].metrics["total_return_pct"] == own != 0


def test_a_hostile_sweep_starts_nothing(toy: Desk) -> None:
    toy.write(models={"one": {"kind": "trend"}, "paid": PAID}, **VOTING)
    hostile = [{}, {"strategy.rule": "evil.py"}, {"archive": "etc"}, {"analysts.screen": "paid"}, {"cash": "1:2000:1"}]
    hostile += [{"risk.order_pct": x} for x in ("", "../x", "5,-1,6", "5,5", "1:2:0", "nan", "5 --out x", "[1]")]
    before = toy.files()
    assert [each for each in hostile if toy.start("sweep", vary=each).status_code != 400] == []
    assert toy.files() == before


def test_a_sweep_pays_only_with_the_scope_and_its_answers_outlast_it(toy: Desk) -> None:
    with stub_model() as stub:
        toy.write(models={"one": PAID | {"endpoint": stub.url, "max_reply_tokens": 64}}, **VOTING)
        vary = {"risk.order_pct": "5,10"}
        assert toy.start("sweep", vary=vary, max_usd=1).status_code == 403
        assert (toy.ended(toy.start("sweep", vary=vary, name="free")).error, stub.calls) == ("", 0)
        rich = Desk(toy.root, toy.server, toy.server.client("work", "spend"))
        assert rich.ended(rich.start("sweep", vary=vary, max_usd=1, name="paid")).error == ""
        calls = stub.calls
        assert toy.ended(toy.client.post("/api/v1/studies/study:paid/rows/2")).result == "run:paid-row-2"
        assert stub.calls == calls > 0
    Path("cassette").rename("away")
    assert "only copy" in toy.client.delete("/api/v1/results/run:paid-row-2").text
    Path("away").rename("cassette")
    for id in ("run:paid-row-2", "study:paid"):
        assert toy.client.delete(f"/api/v1/results/{id}").status_code == 200
    assert any(Path("cassette").iterdir())


def test_differing_settings_have_a_rules_defaults_only_if_it_is_trusted(toy: Desk) -> None:
    Path("download").mkdir()
    Path("download/mine.py").write_text(library()["rsi_reversion"].source + "\n")
    succeed("replay toy.yaml --out runs/a", "replay toy.yaml --out runs/b --set strategy.with.buy=9.5 --set cash=500")
    succeed("replay toy.yaml --out runs/c --set strategy.rule=download/mine.py")
    succeed("replay toy.yaml --out runs/d --set strategy.rule=download/mine.py --set strategy.with.buy=35")
    listed(toy)
    cash = float(RunDir(Path("runs/a")).book().cash)
    for default in ("default", 30):
        found = toy.client.get("/api/v1/settings").json()
        assert found["runs"] == ["run:a", "run:b", "run:c", "run:d"]
        assert found["settings"] == {"strategy.with.buy": [30, 9.5, default, 35], "cash": [cash, 500, cash, cash]}
        assert found["tuned"] == ["strategy.with.buy", "cash"]
        trust(read_code(Path("download/mine.py")))


def test_a_named_run_passes_its_audit_and_a_deleted_one_is_still_a_trial(toy: Desk) -> None:
    before = toy.files()
    succeed("replay toy.yaml --out runs/one", "sweep toy.yaml --vary strategy.with.buy=35,40 --workers 1")
    label = {"title": "Dip, v2", "note": "Too few trades.\nTry hours."}
    tried = trials()
    for id in listed(toy):
        url = f"/api/v1/results/{id}/label"
        assert toy.server.client("replay").put(url, json=label).status_code == 403
        assert toy.client.put(url, json=label).status_code == 200
    assert [each["label"] for each in listed(toy).values()] == [label, label]
    succeed("audit runs/one")
    for id, each in listed(toy).items():
        url = f"/api/v1/results/{id}"
        assert toy.server.client("replay").delete(url).status_code == 403
        assert toy.client.delete(url, params={"written_at": each["written_at"] - 10**6}).status_code == 409
        assert toy.client.delete(url, params={"written_at": each["written_at"]}).status_code == 200
    assert (listed(toy), toy.files() - before, trials()) == ({}, {toy.root / "runs"}, tried)
    assert len(tried) == 3


def test_deleting_leaves_the_data_and_the_answers_in_a_folder(toy: Desk) -> None:
    Path("m.yaml").write_text("books: [toy.yaml]\nparameters: {risk.order_pct: [5, 10]}")
    succeed("replay toy.yaml --out runs/one", "sweep m.yaml --workers 1 --out runs/many")
    for folder in ("runs/one", "runs/many"):
        succeed(f"import TOY.csv --into {folder}/archive")
        Path(folder, "a.cassette").touch()
    for id in listed(toy):
        assert toy.client.delete(f"/api/v1/results/{id}").status_code == 200
    for folder in ("runs/one", "runs/many"):
        assert sorted(each.name for each in Path(folder).iterdir()) == ["a.cassette", "archive"]


@pytest.mark.unaudited
def test_replacing_and_deleting_a_run_keep_and_name_the_users_files(toy: Desk) -> None:
    succeed("replay toy.yaml --out runs/one --no-report")
    mine = ["failed/log/why.txt", "log/a.cassette", "log/notes.txt", "notes.txt"]
    for path in map(Path("runs/one").joinpath, mine):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    assert ", ".join(mine) in quorum("replay", "toy.yaml", "--out", "runs/one", "--no-report").err
    listed(toy)
    assert toy.client.delete("/api/v1/results/run:one").json()["kept"] == mine
    assert sorted(each for each in Path("runs/one").rglob("*") if each.is_file()) == [Path("runs/one", x) for x in mine]


def _behind_a_link(run: Path) -> None:
    run.parent.rename(run.parent.with_name("moved"))
    run.parent.symlink_to("moved")


@pytest.mark.parametrize(
    "change",
    [
        lambda run: (run / "replay.json").unlink(),  # as in the export of a live book
        lambda run: (run / "summary.json").unlink(),
        lambda run: (run / "failed").symlink_to(run.parents[1] / "archives"),
        _behind_a_link,
    ],
)
def test_what_is_no_plain_finished_backtest_is_not_deleted(toy: Desk, change: Callable[[Path], None]) -> None:
    succeed("replay toy.yaml --out runs/one --no-report")
    listed(toy)
    change(toy.root / "runs/one")
    before = toy.files()
    assert toy.client.delete("/api/v1/results/run:one").status_code == 400
    assert toy.files() == before


def test_a_run_outside_the_workspace_or_in_use_is_left_alone(toy: Desk, tmp_path: Path) -> None:
    succeed(f"replay toy.yaml --out {tmp_path}/far --no-report", "replay toy.yaml --out runs/one --no-report")
    url = f"/api/v1/results/{toy.server.sources.add_run(tmp_path / 'far').id}"
    assert (toy.client.delete(url).status_code, toy.client.put(f"{url}/label", json={}).status_code) == (400, 400)
    toy.server.sources.remove("run:far")
    with NewFolder(toy.root / "runs/one", ()):
        assert "another command is writing" in toy.client.delete("/api/v1/results/run:one").text
    assert {toy.client.delete(f"/api/v1/results/{id}").status_code for id in ("live:b", "archive", "%2E%2E")} == {404}
    assert "cannot be replayed" in refusal("replay", "runs/one", "--row", "1")


@pytest.mark.parametrize(
    "body",
    [
        *({"ticker": x} for x in ("", "--help", "../x", "A B", "A\n")),
        *({"ticker": "NVDA", "models": [x]} for x in ("evil.py", "openai:x@http://evil", "--force")),
        {"ticker": "NVDA", "start": "--force"},
    ],
)
def test_a_hostile_ticker_starts_nothing(desk: Desk, body: dict[str, object]) -> None:
    assert desk.client.post("/api/v1/tickers", json=body).status_code in (400, 422)
