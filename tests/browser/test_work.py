"""From a dropped file to compared runs, a saved book and a paper book. What a page shows is compared with the files."""

import csv
import json
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from playwright.sync_api import Page, Route, expect

from quorum.books.files import load_book
from quorum.connectors.extras import command_for
from quorum.runs.rundir import RunDir
from quorum.schemas.book.following_bars import of_bar_length
from tests.support.api.prices import daily_csv
from tests.support.api.serving import Server
from tests.support.api.workbench import PAID, VOTING
from tests.support.browser.browsing import DEFUSED, HOSTILE, assert_accessible, card, press, visit, wait_until_drawn
from tests.support.browser.working import demo, drop, page, run_jobs_after, toy, workbench
from tests.support.cli.commands import quorum
from tests.support.cli.tickers import sources
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.nonsense import NONSENSE, garble_errors
from tests.support.patience import wait_for

__all__ = ["demo", "page", "toy", "workbench"]

IMITATED_STOCKS = "import pytest, tests.support.cli.tickers as t; t.imitate_stock_sources(pytest.MonkeyPatch())"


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
    page.get_by_label("Slippage, bps", exact=True).fill("30")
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
    expect(card(toy, "Settings that differ")).to_contain_text("Timeframe1 day1 week")
    assert RunDir(Path("runs/daily-2")).book().features.bar_s == 604_800


def test_a_saved_what_if_repeats_its_result_with_its_period_and_its_timeframe(toy: Page) -> None:
    def total_return(run: str) -> object:
        return json.loads(Path("runs", run, "summary.json").read_bytes())["metrics"]["total_return_pct"]

    assert quorum("new", "hold.yaml", "--rule", "buy_and_hold").code == 0
    period = "--from=2023-03-01", "--to=2023-09-01"
    weekly = "--set=features.bar_s=604800"
    assert quorum("replay", "hold.yaml", *period, "--out=runs/part").code == 0
    assert quorum("replay", "hold.yaml", *period, weekly, "--out=runs/typed").code == 0
    assert quorum("replay", "hold.yaml", weekly, "--out=runs/whole").code == 0
    toy.reload()
    visit(toy, "what-if", book="run:part")
    toy.get_by_label("Timeframe").select_option(label="1 week")
    toy.get_by_label("Name", exact=True).fill("seen")
    press(toy, "Replay")
    expect(card(toy, "Settings that differ").get_by_role("rowheader")).to_have_text(["Timeframe"])
    toy.get_by_role("link", name="Change or save B").click()
    toy.get_by_label("Name", exact=True).fill("kept")
    press(toy, "Save as book")
    expect(toy.get_by_label("Start from")).to_have_value("kept.yaml")
    expect(card(toy, "Run")).to_contain_text("Default: 2023-03-01")

    assert quorum("replay", "kept.yaml", "--out=runs/kept").code == 0
    assert total_return("kept") == total_return("seen") == total_return("typed") != total_return("whole")
    seen, typed = (RunDir(Path("runs", name)).book() for name in ("seen", "typed"))
    assert of_bar_length(seen) == of_bar_length(typed) != of_bar_length(load_book(Path("hold.yaml")))


def test_the_options_of_a_failed_import_do_not_apply_to_the_next_file(page: Page) -> None:
    page.get_by_text("Options of the import").click()
    page.get_by_label("Instrument", exact=True).fill("JPM/USD@x")
    drop(page, daily_csv(dates="%Y|%d|%m"), "JPM.csv")
    expect(page.get_by_label("Time format")).to_have_attribute("aria-invalid", "true")
    drop(page, daily_csv(1), "DIS.csv")
    expect(card(page, "Data")).to_contain_text("300 kept")
    press(page, "Save as book")
    expect(page.get_by_label("Start from")).to_have_value(re.compile(r"\.yaml$"))
    (book,) = Path().glob("*.yaml")
    assert [each.id for each in load_book(book).instruments] == ["DIS@file"]


def test_values_with_thousands_separators_get_a_question(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    toy.get_by_label("Vary", exact=True).select_option("cash")
    values = toy.get_by_label("Values of")
    values.fill("10,500, 20,250")
    expect(card(toy, "Sweep")).to_contain_text("10,500 one number or two? Write it as 10500")
    expect(toy.get_by_role("button", name="Sweep")).to_be_disabled()
    values.fill("10500, 20250")
    expect(toy.get_by_role("button", name="Sweep 2 runs")).to_be_enabled()


def test_questions_are_estimated_and_then_paid_for_once_within_the_amount(toy: Page, workbench: Server) -> None:
    def replay(name: str) -> dict[str, Any]:
        toy.get_by_label("Name", exact=True).fill(name)
        press(toy, "Replay")
        expect(card(toy, "Latest runs").get_by_role("link", name=name)).to_be_visible()
        return dict(json.loads(Path("runs", name, "summary.json").read_bytes())["run"]["coverage"]["one"])

    with stub_model() as stub:
        model = PAID | {"endpoint": stub.url, "max_reply_tokens": 64}
        book = yaml.safe_load(Path("toy.yaml").read_text()) | VOTING | {"models": {"one": model}}
        Path("voted.yaml").write_text(json.dumps(book | {"replay": {"from": "2023-08-01"}}))
        toy.reload()
        visit(toy, "new", base="voted.yaml")
        expect(toy.get_by_label("Spend at most")).to_be_disabled()
        press(toy, "Estimate cost")
        cells = toy.get_by_role("group", name="Cost by model").get_by_role("row", name="one").get_by_role("cell")
        expect(cells).to_have_count(3)
        questions, _, most_usd = map(float, cells.all_text_contents())
        assert (questions > 10, stub.calls) == (True, 0)

        workbench.log_in(toy)
        visit(toy, "new", base="voted.yaml")
        toy.get_by_label("Spend at most").fill("0.002")
        capped = replay("capped")
        assert 0 < float(capped["cost_usd"]) <= 0.002
        assert 0 < stub.calls == capped["asked"] < questions
        expect(card(toy, "Latest runs")).to_contain_text("one has no answer to")

        toy.get_by_label("Spend at most").fill("1")
        rest = replay("rest")
        assert (rest["over_budget"], rest["recorded"]) == (0, capped["asked"])
        assert stub.calls == capped["calls"] + rest["calls"]
        assert float(capped["cost_usd"]) + float(rest["cost_usd"]) <= most_usd


def test_an_error_stands_at_its_field_whatever_it_says(toy: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    garble_errors(monkeypatch)
    visit(toy, "new", base="toy.yaml")
    for field, wrong in (("risk.order_pct", "-1"), ("name", "No Name")):
        entry = toy.locator(f'input[id="{field}"]').first
        right = entry.input_value()
        entry.fill(wrong)
        expect(entry).to_have_attribute("aria-invalid", "true")
        expect(toy.locator(f'[id="{field}-about"]').first).to_contain_text(NONSENSE)
        expect(card(toy, "Run").locator("button.primary")).to_be_disabled()
        entry.fill(right)
        expect(card(toy, "Run").locator("button.primary")).to_be_enabled()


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
    toy.set_viewport_size({"width": 390, "height": 844})
    assert card(toy, "Heat map").locator(".scroll").evaluate("x => x.scrollWidth <= x.clientWidth")
    assert_accessible(toy)


def test_after_the_demo_a_sweep_is_started_and_one_of_its_rows_opened(demo: Page) -> None:
    visit(demo, "new")
    expect(demo.get_by_label("Start from")).to_have_value("out/demo/archive")
    for label, values in (("Buy", "35 to 45 by 5"), ("Order size, % of equity", "10, 2.5")):
        demo.get_by_label("Vary", exact=True).select_option(label=label)
        demo.get_by_label(f"Values of {label}").fill(values)
    assert_accessible(demo)
    press(demo, "Sweep 6 runs")
    fifth = card(demo, "Runs").get_by_role("row").nth(5).get_by_role("cell")
    buy, size, result = (fifth.nth(n).inner_text() for n in (1, 2, 3))
    demo.get_by_role("button", name="Open row 5").dblclick()
    expect(demo.get_by_role("heading", level=1)).to_contain_text("sweep-row-5")
    expect(demo.locator("main")).to_contain_text(result)
    (run,) = Path("runs").glob("*-row-*")
    book = RunDir(run).book()
    assert (book.strategy.settings, book.risk.order_pct) == ({"buy": float(buy)}, float(size))


def test_runs_are_sorted_by_a_parameter_named_and_deleted(toy: Page) -> None:
    for name, options in {"a": ["--set=strategy.with.buy=100"], "b": ["--set=strategy.with.buy=9"], "c": []}.items():
        assert quorum("replay", "toy.yaml", *options, f"--out=runs/{name}", "--no-report").code == 0
    visit(toy, "books")
    names = card(toy, "Runs").get_by_role("table").get_by_role("link")
    dialog = toy.get_by_role("dialog")
    press(toy, "Buy")
    expect(names).to_have_text(["a", "c", "b"])  # c has the rule's default, 30
    press(toy, "Edit c")
    dialog.get_by_label("Name").fill(HOSTILE)
    dialog.get_by_label("Note").fill("Worth paper trading")
    assert_accessible(toy)
    press(dialog, "Save")
    expect(names).to_have_text(["a", DEFUSED, "b"])
    toy.get_by_label("Find").fill("worth")
    expect(names).to_have_text([DEFUSED])
    toy.get_by_label("Find").clear()
    press(toy, "Edit a")
    press(dialog, "Delete…")
    press(dialog, "Cancel")
    assert Path("runs/a").exists()
    for name in "ab":
        toy.get_by_label(f"Compare {name}", exact=True).check()
    press(toy, "Delete 2…")
    dialog.get_by_role("button", name="Delete").dblclick()
    expect(names).to_have_text([DEFUSED])
    expect(dialog).to_have_count(0)
    assert [each.name for each in Path("runs").iterdir()] == ["c"]


def test_runs_are_unticked_before_they_are_deleted(toy: Page) -> None:
    """Otherwise a refresh between two deletions asks for the chart of a run that is gone when the request arrives."""
    assert quorum("replay", "toy.yaml", "--out=runs/a", "--no-report").code == 0
    visit(toy, "books")
    toy.get_by_label("Compare a", exact=True).check()
    expect(card(toy, "Ticked runs")).to_be_visible()
    toy.route("**/results/*", lambda _: None)  # the deletion is never answered
    press(toy, "Delete 1…")
    press(toy.get_by_role("dialog"), "Delete")
    expect(toy.get_by_label("Compare a", exact=True)).not_to_be_checked()


def test_deleting_a_run_names_the_files_that_stay(toy: Page) -> None:
    assert quorum("replay", "toy.yaml", "--out=runs/a", "--no-report").code == 0
    Path("runs/a/log/notes.txt").touch()
    visit(toy, "books")
    press(toy, "Edit a")
    press(toy.get_by_role("dialog"), "Delete…")
    press(toy.get_by_role("dialog"), "Delete")
    expect(toy.get_by_role("dialog", name="Other files were kept")).to_contain_text("log/notes.txt")
    assert_accessible(toy)


def test_an_incomplete_run_can_be_named_but_not_deleted(toy: Page) -> None:
    assert quorum("replay", "toy.yaml", "--out=runs/a", "--no-report").code == 0
    Path("runs/a/summary.json").unlink()
    visit(toy, "books")
    press(toy, "Edit a")
    expect(toy.get_by_role("dialog").get_by_role("button")).to_have_text(["Cancel", "Save"])


def test_a_sweep_shows_its_progress_and_is_canceled(toy: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    never_ends = "import time; from quorum.runs import trial_log; trial_log.record_trials = lambda _: time.sleep(1e6)"
    run_jobs_after(never_ends, tmp_path, monkeypatch)
    before = set(tmp_path.rglob("*"))
    visit(toy, "new", base="archive")
    toy.get_by_label("Vary", exact=True).select_option(label="Buy")
    toy.get_by_label("Values of Buy").fill("30, 30")
    expect(toy.get_by_label("Values of Buy")).to_have_attribute("aria-invalid", "true")
    toy.get_by_label("Values of Buy").fill("30 40")
    press(toy, "Sweep 2 runs")
    expect(toy.get_by_role("progressbar")).to_have_attribute("value", re.compile(r"0\.5|1"))
    press(toy, "Cancel")
    expect(card(toy, "Run")).to_contain_text("canceled")
    assert set(tmp_path.rglob("*")) == before


def test_a_ticker_becomes_a_run_with_and_without_voters(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with sources(tmp_path, monkeypatch) as services:
        run_jobs_after(IMITATED_STOCKS, tmp_path, monkeypatch)
        page.get_by_label("Ticker", exact=True).fill("nvda")
        page.get_by_text("Period and voters").click()
        page.get_by_label("First day").fill("2024-03-04")
        page.get_by_label("Up to").fill("2024-03-09")
        page.get_by_role("button", name="Download").dblclick()
        expect(page.get_by_label("Start from")).to_have_value("nvda.yaml")
        assert (load_book(Path("nvda.yaml")).analysts.models, services.requests) == ((), [])
        page.get_by_label("Voters", exact=True).select_option("finance")
        press(page, "Download")
        expect(page.get_by_label("Start from")).to_have_value("nvda-2.yaml")
        press(page, "Replay")
        expect(card(page, "Latest runs")).to_contain_text("A: nvda-2")
    assert RunDir(Path("runs/nvda-2")).book().analysts.models == ("finance",)
    assert json.loads(Path("runs/nvda-2/summary.json").read_bytes())["texts"]["vetted"] >= len(services.articles)


def test_an_unknown_ticker_gets_a_sentence_and_leaves_nothing(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with sources(tmp_path, monkeypatch):
        run_jobs_after(IMITATED_STOCKS, tmp_path, monkeypatch)
        page.get_by_label("Ticker", exact=True).fill("NOSUCH@yahoo")
        press(page, "Download")
        expect(card(page, "Data").get_by_role("alert")).to_contain_text("NOSUCH")
    assert [each.name for each in tmp_path.iterdir()] == ["python"]


def test_a_missing_extra_shows_its_command(page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    command = command_for("yfinance")
    run_jobs_after("sys.modules['yfinance'] = None", tmp_path, monkeypatch)
    page.get_by_label("Ticker", exact=True).fill("NVDA@yahoo")
    press(page, "Download")
    expect(card(page, "Data").locator(".command pre").first).to_have_text(command)
    assert [each.name for each in tmp_path.iterdir()] == ["python"]


class Held:
    """Holds the requests to a URL back until they are released."""

    def __init__(self, page: Page, url: str) -> None:
        self.page = page
        self.routes = list[Route]()
        self.is_open = False
        page.route(url, lambda route: route.continue_() if self.is_open else self.routes.append(route))

    def wait_for(self, count: int) -> None:
        wait_for(lambda: self.page.evaluate("true") and len(self.routes) >= count)  # a call lets handlers run

    def release(self) -> None:
        """Let the requests go on, the newest first, and wait for each answer."""
        self.is_open = True
        for route in reversed(self.routes):
            route.continue_()
            response = route.request.response()
            assert response
            response.finished()


@pytest.mark.sample(3)
@pytest.mark.parametrize("change", ["base", "link", "drop", "rule", "setting", "reset", "run"])
def test_no_button_acts_on_a_form_that_is_still_loading(toy: Page, change: str) -> None:
    shutil.copy("toy.yaml", "two.yaml")
    if change == "run":
        assert [quorum("replay", "toy.yaml", f"--out=runs/{x}", "--no-report").code for x in "ab"] == [0, 0]
        toy.reload()
    visit(toy, "what-if", book="run:a") if change == "run" else visit(toy, "new", base="toy.yaml")
    replay = toy.get_by_role("button", name="Replay", exact=True)
    started = list[Route]()
    expect(replay).to_be_enabled()
    toy.route("**/jobs", lambda route: started.append(route) if route.request.method == "POST" else route.fallback())
    held = Held(toy, "**/archives?*" if change == "drop" else "**/drafts")
    changes: dict[str, tuple[Callable[[], object], dict[str, object]]] = {
        "base": (lambda: toy.get_by_label("Start from").select_option("two.yaml"), {"base": "two.yaml"}),
        "link": (lambda: toy.evaluate("location.hash = '#/new?base=two.yaml'"), {"base": "two.yaml"}),
        "drop": (lambda: drop(toy, daily_csv(2)), {"base": "archives/toy"}),
        "rule": (lambda: toy.get_by_label("Trade by").select_option("turtle"), {"rule": "turtle", "settings": {}}),
        "setting": (lambda: toy.get_by_label("Order size").fill("7"), {"settings": {"risk.order_pct": 7}}),
        "reset": (lambda: press(toy, "Reset"), {"settings": {}}),
        "run": (lambda: toy.get_by_role("combobox", name="Run").select_option("run:b"), {"base": "run:b"}),
    }
    act, expected = changes[change]
    act()
    held.wait_for(1)
    expect(replay).to_be_disabled()
    replay.evaluate("button => button.onclick()")
    if change == "rule":
        toy.get_by_label("Buy", exact=True).fill("20")  # a field of the previous rule
    held.release()
    replay.dblclick()
    wait_for(lambda: toy.evaluate("true") and bool(started))
    wait_until_drawn(toy)
    assert [expected.items() <= (each.request.post_data_json or {}).items() for each in started] == [True]
    started[0].fulfill(json={"status": "canceled", "action": "replay"})


def test_an_answer_that_arrives_late_does_not_replace_a_newer_one(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    held = Held(toy, "**/drafts")
    toy.get_by_label("Order size").fill("7")
    held.wait_for(1)
    toy.get_by_label("Order size").fill("8")
    toy.get_by_role("link", name="Runs").click()  # another page does not wait for the first answer
    expect(toy.get_by_role("heading", level=1)).to_have_text("Runs")
    toy.go_back()
    held.wait_for(2)
    held.release()
    toy.get_by_label("Search").fill("slippage")
    expect(toy.get_by_label("Slippage, bps", exact=True)).to_be_visible()
    expect(card(toy, "Run").locator(".command").first).to_contain_text("order_pct=8")
    expect(toy.get_by_role("button", name="Replay", exact=True)).to_be_enabled()


def test_no_label_is_a_path(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    toy.get_by_label("Search").fill("e")
    for rule in ("weekly_rsi", "heikin_ashi_cross"):
        toy.get_by_label("Trade by").select_option(rule)
        expect(card(toy, "Run")).to_contain_text(rule)
        labels = toy.locator(".bench .setting:not(.varied *) > label").all_text_contents()
        assert len(set(labels)) == len(labels) > 150
        assert [each for each in labels if re.search(r"[._]|\b(left|right|pct)\b", each)] == []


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
