"""A page acts on the run that was chosen, whatever has happened to the other runs and to the server since."""

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import unquote

import pytest
from playwright.sync_api import Locator, Page, expect

from quorum.runs.label import Label
from tests.support.api.prices import daily_csv
from tests.support.api.serve_process import log_in, quorum_serve
from tests.support.api.serving import serving
from tests.support.browser.browsing import assert_accessible, card, press, visit
from tests.support.cli.commands import quorum


@pytest.fixture(autouse=True)
def _toy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("TOY.csv").write_bytes(daily_csv())
    assert quorum("import", "TOY.csv").code == quorum("new", "toy.yaml", "--rule", "rsi_reversion").code == 0


def replay(folder: str, *options: str) -> None:
    assert quorum("replay", "toy.yaml", f"--out={folder}", "--no-report", *options).code == 0


@contextmanager
def served(page: Page) -> Iterator[None]:
    with serving(workspace=Path.cwd()) as server, closing(page.context):
        server.log_in(page)
        yield


def row(page: Page, folder: str) -> Locator:
    return card(page, "Runs").get_by_role("row").filter(has=page.get_by_text(folder, exact=True))


def test_the_run_that_was_ticked_is_deleted_after_a_restart(tab: Page, complaints: list[str]) -> None:
    complaints.append("net::ERR")
    replay("out/demo/run")
    with quorum_serve() as url:
        log_in(tab, url)
        expect(row(tab, "out/demo/run")).to_be_visible()
        replay("runs/demo")  # found second now, and first after the restart
        row(tab, "runs/demo").get_by_role("checkbox").check()
    expect(tab.locator("#trouble")).to_contain_text("does not answer")
    with quorum_serve(port=int(url.rpartition(":")[2])), closing(tab.context):
        expect(tab.locator("#trouble")).to_be_empty()
        press(tab, "Delete 1…")
        expect(tab.get_by_role("dialog").get_by_role("listitem")).to_have_text(["runs/demo"])
        press(tab.get_by_role("dialog"), "Delete")
        expect(row(tab, "runs/demo")).to_have_count(0)
    assert (Path("runs/demo").exists(), Path("out/demo/run/summary.json").exists()) == (False, True)


def test_a_link_to_a_deleted_run_does_not_open_its_namesake(tab: Page) -> None:
    replay("out/demo/run")
    with served(tab):
        visit(tab, "result", book="run:demo")
        expect(tab.locator("main").get_by_role("alert")).to_contain_text("No run has the id run:demo.")


def test_runs_have_the_names_of_their_folders_in_any_script(tab: Page) -> None:
    replay("runs/苹果")
    with served(tab):
        apple = tab.get_by_role("link", name="苹果").get_attribute("href")
        replay("runs/测试")
        expect(row(tab, "runs/测试").get_by_role("link")).to_have_text("测试")
        assert_accessible(tab)
        tab.get_by_label("Find").fill("runs/测")
        expect(card(tab, "Runs").get_by_role("table").get_by_role("link")).to_have_text(["测试"])
        tab.get_by_role("link", name="测试").press("Enter")
        expect(tab.get_by_role("heading", level=1)).to_contain_text("测试")
        with serving(workspace=Path.cwd()) as restarted:
            runs = restarted.client().get("/api/v1/books").json()["runs"]
    assert [each["folder"] for each in runs if unquote(str(apple)).endswith(each["id"])] == ["runs/苹果"]


def test_an_open_result_follows_a_replay_into_its_folder(tab: Page) -> None:
    later = "--set=strategy.with.buy=45"
    replay("runs/a")
    replay("runs/expected", later)
    with served(tab):
        visit(tab, "result", book="run:expected")
        figures = tab.locator(".tile .value").all_text_contents()
        trades = card(tab, "Trades").get_by_role("row").all_text_contents()
        visit(tab, "result", book="run:a")
        expect(tab.locator(".tile .value")).not_to_have_text(figures)
        replay("runs/a", later, "--force")
        expect(tab.locator(".tile .value").first).to_have_text(figures[0])
        expect(card(tab, "Trades").get_by_role("row")).to_have_text(trades)


def test_two_tabs_keep_each_others_name_and_note(tab: Page) -> None:
    replay("runs/a")
    with served(tab):
        other = tab.context.new_page()
        other.goto(tab.url)
        for page in (tab, other):
            press(page, "Edit a")
        for page, label, text in ((tab, "Note", "worth a try"), (other, "Name", "First")):
            dialog = page.get_by_role("dialog")
            expect(dialog).to_contain_text("runs/a")
            dialog.get_by_label(label).fill(text)
            press(dialog, "Save")
            expect(dialog).to_have_count(0)
    assert Label.read(Path("runs/a")) == Label("First", "worth a try")


def test_a_what_if_on_a_row_takes_the_name_of_no_other_row(tab: Page) -> None:
    replay("runs/sweep-row-1")
    with served(tab):
        visit(tab, "what-if", book="run:sweep-row-1")
        expect(tab.get_by_label("Name", exact=True)).to_have_attribute("placeholder", "sweep-row-1-2")
        shutil.copytree("runs/sweep-row-1", "runs/sweep-row-1-2")
        visit(tab, "what-if", book="run:sweep-row-1-2")
        expect(tab.get_by_label("Name", exact=True)).to_have_attribute("placeholder", "sweep-row-1-3")


def test_deleting_a_run_on_its_own_page_leads_to_the_list(tab: Page) -> None:
    replay("runs/a")
    replay("runs/b")
    with served(tab):
        visit(tab, "result", book="run:a")
        press(tab, "Edit a")
        press(tab.get_by_role("dialog"), "Delete…")
        press(tab.get_by_role("dialog"), "Delete")
        expect(card(tab, "Runs").get_by_role("table").get_by_role("link")).to_have_text(["b"])
        expect(tab.get_by_role("dialog")).to_have_count(0)
    assert not Path("runs/a").exists()
