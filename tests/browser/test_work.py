"""From a dropped file to compared runs, a saved book and a paper book. What a page shows is compared with the files."""

from __future__ import annotations

import csv
import json
import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from quorum.api.security.credentials import USUAL
from quorum.storage.book.files import load_book
from quorum.storage.rundir import RunDir
from tests.api.prices import daily_csv
from tests.api.serving import serving
from tests.browser.browsing import assert_accessible, card, press, visit, wait_until_drawn
from tests.cli.commands import EXAMPLES, quorum

FILE = "text => { const data = new DataTransfer(); data.items.add(new File([text], 'TOY.csv')); return data; }"


@pytest.fixture
def page(tab: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, complaints: list[str]) -> Iterator[Page]:
    complaints.append("net::ERR")  # the server stops first
    monkeypatch.chdir(tmp_path)
    with serving(workspace=tmp_path) as server:
        monkeypatch.setenv("QUORUM_TOKEN_DIR", str(server.access.credentials._folder))
        server.log_in(tab, USUAL)
        yield tab


@pytest.fixture
def toy(page: Page) -> Page:
    """The page, with an archive and the book toy.yaml."""
    Path("TOY.csv").write_bytes(daily_csv())
    assert quorum("import", "TOY.csv").code == quorum("new", "toy.yaml", "--rule", "rsi_reversion").code == 0
    return page


def drop(page: Page, content: bytes) -> None:
    files = page.evaluate_handle(FILE, content.decode())
    page.get_by_label("Drop data files").dispatch_event("drop", {"dataTransfer": files})


def drawn(page: Page) -> object:
    expect(page.locator(".legend a")).to_have_count(2)
    wait_until_drawn(page)
    return page.locator("time-chart canvas").first.evaluate("canvas => canvas.toDataURL()")


def test_a_file_becomes_two_compared_runs_and_a_book(page: Page) -> None:
    drop(page, daily_csv(dates="%Y|%d|%m"))
    expect(page.get_by_label("Time format")).to_have_attribute("aria-invalid", "true")
    page.get_by_label("Time format").fill("%Y|%d|%m")
    press(page, "Import again")
    expect(card(page, "Data")).to_contain_text("300 kept")
    page.get_by_label("Name", exact=True).fill("first")
    press(page, "Replay")
    expect(card(page, "Latest runs")).to_contain_text("A: first")
    assert_accessible(page)

    visit(page, "what-if", book="run:first")
    page.get_by_label("Search").fill("slippage take-profit basis points")
    page.get_by_label("venue.slippage_bps").fill("30")
    expect(card(page, "Run")).to_contain_text("replay ./runs/first --set venue.slippage_bps=30 --out runs/first-2")
    press(page, "Replay")
    expect(card(page, "Settings that differ").get_by_role("cell")).to_have_text(["1", "30"])
    page.reload()
    page.get_by_role("link", name="Change or save B").click()
    press(page, "Save as book")
    expect(page.get_by_label("Start from")).to_have_value("first-3.yaml")
    assert load_book(Path("first-3.yaml")).venue.slippage_bps == 30

    visit(page, "books")
    press(page, "Return")
    returns = [
        json.loads(Path(f"runs/{x}/summary.json").read_bytes())["metrics"]["total_return_pct"]
        for x in ("first", "first-2")
    ]
    expect(page.locator("tbody .gain")).to_contain_text([f"{abs(each):.2f}" for each in returns])
    for name in ("first", "first-2", "first", "first"):
        page.get_by_label(f"Compare {name}", exact=True).press("Space")
    expect(page).to_have_url(re.compile("runs=run:first-2%2Crun:first$"))
    clicked = drawn(page)
    with page.expect_response("**/overlay?*") as overlay:
        page.reload()
    assert drawn(page) == clicked
    assert [curve[-1] for curve in overlay.value.json()["returns_pct"]] == pytest.approx(returns[::-1], abs=1e-3)


def test_a_timeframe_is_chosen_in_words_for_a_new_run_and_a_what_if(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    expect(toy.get_by_label("Timeframe").locator("option:checked")).to_have_text("1 day")
    toy.get_by_label("Timeframe").select_option(label="1 week")
    expect(card(toy, "Run")).to_contain_text("--set features.bar_s=604800")
    assert quorum("replay", "toy.yaml", "--out", "runs/daily").code == 0
    toy.reload()
    visit(toy, "what-if", book="run:daily")
    toy.get_by_label("Timeframe").select_option(label="1 week")
    expect(card(toy, "Run")).to_contain_text("--set features.bar_s=604800")
    press(toy, "Replay")
    expect(card(toy, "Settings that differ")).to_contain_text("features.bar_s")
    assert RunDir(Path("runs/daily-2")).book().features.bar_s == 604_800


def test_a_phone_shows_the_end_of_a_long_name(toy: Page) -> None:
    name = "btc-perpetual-rsi-reversion-2"
    assert quorum("replay", "toy.yaml", "--out", f"runs/{name}").code == 0
    toy.set_viewport_size({"width": 390, "height": 800})
    visit(toy, "books")
    assert toy.get_by_role("link", name=name).evaluate("link => link.scrollWidth <= link.clientWidth")


def test_the_heat_map_of_a_sweep_has_each_return_in_its_cell(toy: Page) -> None:
    vary = "--vary=risk.order_pct=10,2.5", "--vary=strategy.with.buy=30,40"
    result = quorum("sweep", "toy.yaml", *vary, "--workers=1")
    visit(toy, "books")
    toy.get_by_role("link", name="toy-sweep").click()
    expect(card(toy, "Could it be luck?")).to_contain_text(result.out[:40])
    rows = list(csv.DictReader(Path("runs/toy-sweep/sweep.csv").read_text().splitlines()))
    rows.sort(key=lambda row: (row["strategy.with.buy"], float(row["risk.order_pct"])))
    cells = [f"{abs(float(row['total_return_pct'])):.2f}" for row in rows]
    expect(card(toy, "Heat map").get_by_role("cell")).to_contain_text(cells)
    assert_accessible(toy)


@pytest.mark.nightly
def test_questions_are_priced_and_a_job_is_canceled(toy: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OPENAI_API_KEY", "never-sent")
    visit(toy, "new", base="toy.yaml")
    toy.get_by_label("Add").select_option("gpt-4o-mini")
    expect(toy.get_by_label("Spend at most")).to_be_disabled()
    press(toy, "Estimate cost")
    costs = toy.get_by_role("row", name="gpt-4o-mini").get_by_role("cell")
    expect(costs).to_have_text([re.compile(r"^\d[\d.]+$")] * 3)
    (endless := tmp_path / "endless").write_text("#!/bin/sh\nprintf '\\0060.25\\n'; cat")
    endless.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(endless))
    press(toy, "Replay")
    expect(toy.get_by_role("progressbar")).to_have_attribute("value", "0.25")
    press(toy, "Cancel")
    expect(card(toy, "Run")).to_contain_text("canceled")


@pytest.mark.nightly
def test_a_paper_book_is_started_watched_and_stopped(page: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_PAPER_DIR", str(Path("paper").resolve()))
    shutil.copy(EXAMPLES / "live.yaml", ".")
    visit(page, "new", base="live.yaml")
    press(page, "Start on paper")
    with page.context.expect_page() as opened:
        press(page, "Watch")
    expect(card(opened.value, "live live")).to_contain_text("running")
    opened.value.close()
    press(page, "Stop")
    expect(card(page, "Run")).to_contain_text("live is stopped")
