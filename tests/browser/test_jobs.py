"""A job's outcome stands where it was started, with its ways out, and outlasts a reload. Files join one another."""

import json
import re
import shutil
from datetime import date, timedelta
from math import sin
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from quorum.api.security.credentials import USUAL
from quorum.books.files import load_book
from quorum.connectors.extras import command_for
from quorum.runs.rundir import RunDir
from tests.support.api.prices import daily_csv
from tests.support.api.serving import Server
from tests.support.browser.browsing import assert_accessible, card, new_page, press, visit
from tests.support.browser.working import drop, page, run_jobs_after, toy, workbench
from tests.support.cli.commands import EXAMPLES, quorum

__all__ = ["page", "toy", "workbench"]

SPLIT_DAY = date(2023, 6, 1)
SPLITS = f"Date,Stock Splits\n{SPLIT_DAY},4:1\n".encode()


def raw_stock() -> bytes:
    """Return a stock's daily bars as they were traded, with a split of 4:1."""
    lines = ["Date,Open,High,Low,Close,Volume"]
    days = (date(2023, 1, 2) + timedelta(n) for n in range(300))
    for n, day in enumerate(each for each in days if each.isoweekday() <= 5):
        shares = 4 if day >= SPLIT_DAY else 1
        a, b = ((400 + 9 * sin(k / 9) + sin(k * k)) / shares for k in (n, n + 1))
        lines.append(f"{day},{a:.2f},{max(a, b) + 0.3:.2f},{min(a, b) - 0.3:.2f},{b:.2f},{shares * 1_000_003 + n}")
    return "\n".join(lines).encode()


def coin_minutes() -> bytes:
    rows = (f"{1_700_000_040 + 60 * n},{36_000 + n},{36_002 + n},{35_999 + n},{36_001 + n},50.5" for n in range(300))
    return "\n".join(["time,open,high,low,close,volume", *rows]).encode()


def choose_files(page: Page, **contents: bytes) -> None:
    page.get_by_label("Drop data files").set_input_files(
        [{"name": f"{name}.csv", "mimeType": "text/csv", "buffer": content} for name, content in contents.items()]
    )


def outcome(page: Page) -> Locator:
    return card(page, "Run").locator(".items > li")


def hold_raw_stock(page: Page) -> None:
    drop(page, raw_stock(), "WREN.csv")
    page.get_by_label("Trade by").select_option("buy_and_hold")
    page.get_by_label("Name", exact=True).fill("held")


def total_return_pct(run: str) -> float:
    return float(json.loads(Path("runs", run, "summary.json").read_bytes())["metrics"]["total_return_pct"])


@pytest.mark.parametrize("way", ["as it is", "setting", "files", "drop"])
def test_a_refusal_stands_beside_the_button_and_each_way_out_runs(page: Page, way: str) -> None:
    hold_raw_stock(page)
    press(page, "Replay")
    expect(outcome(page)).to_contain_text("refused")
    page.reload()
    reason = outcome(page).get_by_role("alert")
    expect(reason).to_contain_text(re.compile("WREN.*split"))
    expect(reason).not_to_contain_text("--")
    button, shown = page.get_by_role("button", name="Replay", exact=True).bounding_box(), reason.bounding_box()
    assert button
    assert shown
    assert 0 < shown["y"] - button["y"] < 150

    if way == "as it is":
        assert_accessible(page)
        press(page, "Replay as it is")
    elif way == "setting":
        press(page, "Replay with Kind of prices: adjusted")
    elif way == "files":
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Add files to the data").click()
        chooser.value.set_files({"name": "splits.csv", "mimeType": "text/csv", "buffer": SPLITS})
    else:
        drop(page, SPLITS, "splits.csv")
        expect(card(page, "Data")).to_contain_text("splits.csv: CSV with actions: WREN@file")
        press(page, "Replay")
    expect(card(page, "Latest runs")).to_contain_text("A: held")

    book = RunDir(Path("runs/held")).book()
    assert book.replay.allow == (("split",) if way == "as it is" else ())
    assert (book.instruments[0].prices == "adjusted") == (way == "setting")
    assert (total_return_pct("held") > -10) == (way in ("files", "drop"))
    assert [each.name for each in Path("archives").iterdir()] == ["wren"]


def test_a_way_out_without_a_value_asks_for_one(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    toy.get_by_label("Taker fee").fill("0.001")
    toy.get_by_label("Name", exact=True).fill("fees")
    press(toy, "Replay")
    outcome(toy).get_by_label("Taker fee").fill("10")
    press(toy, "Replay again")
    expect(card(toy, "Latest runs")).to_contain_text("A: fees")
    expect(toy.get_by_label("Taker fee")).to_have_value("10")
    assert RunDir(Path("runs/fees")).book().venue.taker_bps == 10


def test_a_refused_sweep_names_its_row_and_another_browser_finds_its_form(
    page: Page, browser: Browser, workbench: Server
) -> None:
    hold_raw_stock(page)
    page.get_by_label("Vary", exact=True).select_option("cash")
    page.get_by_label("Values of").fill("20000, 30000")
    press(page, "Sweep 2 runs")
    expect(outcome(page).get_by_role("alert")).to_contain_text("With cash 20000: WREN")

    other = new_page(browser)
    with other.context:
        workbench.log_in(other, USUAL)
        visit(other, "new", base="archives/wren")
        expect(other.get_by_label("Values of")).to_have_value("20000, 30000")
        press(other, "Sweep as it is")
        expect(other.get_by_role("heading", level=1)).to_contain_text("held")
    assert Path("runs/held/sweep.csv").is_file()


def test_an_unfinished_sweep_says_so_and_is_resumed_with_its_goal(toy: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    toy.get_by_label("Vary", exact=True).select_option("cash")
    toy.get_by_label("Rank by").select_option("profit_factor")
    toy.get_by_label("The best must meet").fill("trades > 1, sharpe > -9")
    toy.get_by_text("Commands of the other buttons").wait_for()
    expect(card(toy, "Run")).to_contain_text(
        "--rank-by=profit_factor '--constraint=trades > 1' '--constraint=sharpe > -9'"
    )

    monkeypatch.setattr("quorum.research.experiments.sweep_runner.conclude", interrupt)
    assert quorum("sweep", "toy.yaml", "--vary=cash=20000,30000", "--rank-by=turnover").code == 130
    visit(toy, "books")
    expect(toy.get_by_text("unfinished sweep")).to_be_visible()
    visit(toy, "study", study="study:toy-sweep")
    press(toy, "Resume")
    expect(card(toy, "Could it be luck?")).to_be_visible()
    expect(toy.get_by_role("columnheader", name="turnover")).to_be_visible()


def test_the_outcome_arrives_after_a_lost_connection(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hold_raw_stock(page)
    gate = tmp_path / "gate"
    run_jobs_after(f"import os, time\nwhile not os.path.exists({str(gate)!r}): time.sleep(0.05)", tmp_path, monkeypatch)
    press(page, "Replay")
    expect(outcome(page)).to_contain_text("running")
    page.context.set_offline(True)
    expect(page.locator("#trouble")).to_contain_text("The server does not answer")
    gate.touch()
    page.context.set_offline(False)
    expect(outcome(page).get_by_role("alert")).to_contain_text("split")
    expect(page.get_by_text("The server does not answer")).to_have_count(0)
    expect(page.get_by_role("button", name="Replay as it is")).to_be_enabled()


def test_the_form_is_as_it_was_after_a_reload(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    toy.get_by_label("Trade by").select_option("sma_cross")
    toy.get_by_label("trend").check()
    toy.get_by_label("Order size").fill("7")
    toy.get_by_label("Name", exact=True).fill("mine")
    toy.get_by_label("Ticker", exact=True).fill("NVDA")
    command = card(toy, "Run").locator(".command pre").first
    expect(command).to_contain_text("runs/mine")
    before = command.inner_text()
    toy.reload()
    expect(command).to_have_text(before)
    expect(toy.get_by_label("Order size")).to_have_value("7")
    expect(toy.get_by_label("Ticker", exact=True)).to_have_value("NVDA")
    expect(toy.get_by_role("button", name="Replay", exact=True)).to_be_enabled()
    press(toy, "Reset")
    expect(command).not_to_contain_text("mine")
    toy.reload()
    expect(toy.get_by_label("Trade by")).to_have_value("rsi_reversion")


def test_a_failed_import_is_shown_and_repeated_after_a_reload(page: Page) -> None:
    drop(page, daily_csv(dates="%Y|%d|%m"))
    expect(card(page, "Data")).to_contain_text("failed")
    page.reload()
    expect(card(page, "Data").get_by_role("alert")).to_contain_text(re.compile("^TOY.csv: .*set “Time format”"))
    assert list(Path().iterdir()) == []
    page.get_by_label("Time format").fill("%Y|%d|%m")
    press(page, "Import again")
    expect(card(page, "Data")).to_contain_text("300 kept")
    expect(page.get_by_label("Start from")).to_have_value("archives/toy")


def test_a_coin_and_a_stock_stay_apart_and_either_can_be_chosen(page: Page) -> None:
    page.get_by_text("Options of the import").click()
    page.get_by_label("Instrument", exact=True).fill("JPM/USD@x")
    choose_files(page, BTCUSD=coin_minutes(), JPM=daily_csv())
    expect(card(page, "Data").get_by_role("alert")).to_contain_text("nothing was written")
    page.get_by_label("Instrument", exact=True).clear()
    press(page, "Import again")

    choice = page.get_by_label("Trade", exact=True)
    expect(choice.locator("option")).to_have_text(["all 2 instruments", "BTC/USD@file", "JPM@file"])
    expect(choice).to_have_value("BTC/USD@file")
    choice.select_option("JPM@file")
    page.get_by_label("Name", exact=True).fill("bank")
    press(page, "Replay")
    expect(card(page, "Latest runs")).to_contain_text("A: bank")
    book = RunDir(Path("runs/bank")).book()
    assert ([each.id for each in book.instruments], book.features.bar_s) == (["JPM@file"], 86_400)


def test_files_are_added_one_after_another_and_splits_are_asked_whose_they_are(page: Page) -> None:
    drop(page, raw_stock(), "WREN.csv")
    expect(page.get_by_label("New files join wren")).to_be_checked()
    drop(page, raw_stock(), "LARK.csv")
    expect(page.get_by_label("Trade", exact=True).locator("option")).to_have_count(3)
    drop(page, SPLITS, "splits.csv")
    card(page, "Data").get_by_label("Instrument", exact=True).select_option("LARK@file")
    press(page, "Import again")
    expect(card(page, "Data")).to_contain_text("CSV with actions: LARK@file")
    page.get_by_label("New files join wren").uncheck()
    drop(page, daily_csv())
    expect(page.get_by_label("Start from")).to_have_value("archives/toy")


def test_a_day_of_a_whole_exchange_gives_a_form(page: Page) -> None:
    header = "SYMBOL,SERIES,OPEN,HIGH,LOW,CLOSE,LAST,PREVCLOSE,TOTTRDQTY,TOTTRDVAL,TIMESTAMP,TOTALTRADES,ISIN"
    rows = [
        f"{symbol},EQ,50,51,49,50.5,50.5,50,1000,50000,0{day}-JAN-2024,10,INE00000000{n}"
        for day in (2, 3, 4)
        for n, symbol in enumerate(("ASTRON", "LARK", "WREN"))
    ]
    drop(page, "\n".join([header, *rows]).encode(), "bhav.csv")
    expect(page.get_by_label("Trade", exact=True).locator("option")).to_contain_text(["all 3", "ASTRON"])
    expect(page.get_by_role("button", name="Replay", exact=True)).to_be_enabled()
    expect(page.locator("main").get_by_role("alert")).to_have_count(0)


def test_a_voter_comes_with_what_it_does_to_the_size(toy: Page) -> None:
    visit(toy, "new", base="toy.yaml")
    voters = card(toy, "Models that vote")
    expect(voters).not_to_contain_text("size")
    toy.get_by_label("vader").check()  # without texts, it never says BUY or SELL
    expect(voters).to_contain_text("has 25 % of the order size")
    for name in ("quarter", "whole"):
        toy.get_by_label("Name", exact=True).fill(name)
        press(toy, "Replay")
        expect(card(toy, "Latest runs").get_by_role("link", name=name)).to_be_visible()
        if name == "quarter":
            press(toy, "Keep the full size")
    expect(voters).not_to_contain_text("size")
    first_orders = (
        Path("runs", name, "log/orders.jsonl").read_text().partition("\n")[0] for name in ("quarter", "whole")
    )
    quarter, whole = (float(json.loads(line)["quantity"]) for line in first_orders)
    assert quarter / whole == pytest.approx(0.25, abs=0.01)


def test_the_examples_are_offered_and_a_changed_copy_stays_beside_them(page: Page) -> None:
    shutil.copytree(EXAMPLES / "archive", "examples/archive")
    shutil.copy(EXAMPLES / "btc.yaml", "examples")
    page.reload()
    expect(page.get_by_label("Start from").locator("option")).to_have_text(["Data: examples", "Book: examples/btc"])
    expect(page.get_by_role("button", name="Replay", exact=True)).to_be_enabled()
    page.get_by_label("Start from").select_option("examples/btc.yaml")
    expect(card(page, "Run")).to_contain_text("quorum replay examples/btc.yaml")
    page.get_by_label("Order size").fill("7")
    page.get_by_label("Until").fill("2024-01-02")
    page.get_by_label("Name", exact=True).fill("small")
    press(page, "Replay")
    expect(card(page, "Latest runs")).to_contain_text("A: small")
    assert load_book(Path("examples/small.yaml")).risk.order_pct == 7


def test_an_import_that_lacks_an_extra_shows_the_whole_command(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = command_for("databento_dbn")
    run_jobs_after("sys.modules['databento_dbn'] = None", tmp_path, monkeypatch)
    drop(page, b"DBN\x02" + bytes(100), "prices.dbn")
    expect(card(page, "Data").locator(".command pre").first).to_have_text(command)


def test_a_run_whose_data_has_moved_is_not_saved_as_a_book_without_data(toy: Page, complaints: list[str]) -> None:
    complaints.append("400")
    assert quorum("replay", "toy.yaml", "--out=runs/a", "--no-report").code == 0
    Path("archive").rename("moved")
    toy.reload()
    visit(toy, "what-if", book="run:a")
    press(toy, "Save as book")
    expect(card(toy, "Run").get_by_role("alert")).to_contain_text("no longer in archive")
    assert quorum("new", "copy.yaml", "--like=runs/a").code == 2
    assert [each.name for each in Path().glob("*.yaml")] == ["toy.yaml"]
    assert quorum("new", "copy.yaml", "--like=runs/a", "--set=archive=moved").code == 0
