"""Results explain themselves and read well: on the page and in the report, on a phone, and in Firefox."""

import csv
import json
import re
import shutil
from collections.abc import Iterator
from decimal import Decimal
from math import sin
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from quorum.api.security.credentials import USUAL
from quorum.display.formats import MINUS
from tests.support.api.serving import Server, serving
from tests.support.browser.browsing import (
    CUT_AMOUNTS,
    HOSTILE,
    MARKUP,
    NARROW_PHONE,
    assert_accessible,
    card,
    press,
    visit,
    wait_until_drawn,
)
from tests.support.browser.firefox import Firefox
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_text, write_book
from tests.support.patience import wait_for

STOCKS = "ALPHA/USD@x", "BETA/USD@x"
SPLIT = "SPLIT/USD@x"
DAYS = dates("2022-01-03", 260, weekdays=True)
RULE = """from quorum import FLAT, LONG, rule
from quorum.indicators import atr, rsi, sma
@rule
def wanted(bar, last, mean=sma(5), span=atr(5), strength=rsi(5)):
    return LONG if bar.close > mean else FLAT
"""


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The runs `demo`; `fund`, a large portfolio whose cash earns interest; and `split`, whose stock splits 4 for 1."""
    folder = tmp_path_factory.mktemp("reading")
    for k, each in enumerate((*STOCKS, SPLIT)):
        closes = [round(100 + n / 4 + 9 * sin(1.5 * k + n / 7), 2) for n in range(len(DAYS))]
        shares = [4 if each == SPLIT and n >= 131 else 1 for n in range(len(DAYS))]
        bars = zip(DAYS, [closes[0], *closes], closes, shares, strict=False)
        rows = [f"{day},{a / n},{max(a, b) / n},{min(a, b) / n},{b / n},1e9\n" for day, a, b, n in bars]
        text = "date,open,high,low,close,volume\n" + "".join(rows)
        import_text(folder, each, text, "--define=calendar=XNYS", "--define=kind=stock")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        Path("actions.csv").write_text(f"date,symbol,action,value\n{DAYS[131]},SPLIT,split,4:1\n")
        assert quorum("import", "actions", "actions.csv", "--instrument", SPLIT).code == 0
        venue = {"taker_bps": 5, "interest": {"USD": {"credit_pct": 4}}}
        strategy = {"rule": "sixty_forty"}
        book = write_book(folder, STOCKS, strategy=strategy, venue=venue, cash=250_000_000)
        assert quorum("replay", book, "--allow=volume", "--out", "runs/fund").code == 0
        book = write_book(folder, [SPLIT])
        Path("rule.py").write_text(RULE)
        assert quorum("replay", book, "--out", "runs/split").code == 0
        assert quorum("demo").code == 0
        assert quorum("replay", "out/demo/book.yaml", "--out", "runs/demo").code == 0
        assert quorum("explain", "runs/demo", "--voters").code == 0
        shutil.rmtree("out/demo/run")
    return folder


@pytest.fixture(scope="module")
def served(root: Path) -> Iterator[Server]:
    with pytest.MonkeyPatch.context() as patch, serving(workspace=root) as server:
        patch.chdir(root)
        yield server


def open_result(page: Page, server: Server, name: str) -> None:
    server.log_in(page, USUAL)
    card(page, "Runs").get_by_role("link", name=name, exact=True).click()
    expect(card(page, "Equity")).to_be_visible()
    wait_until_drawn(page)


def both(page: Page, server: Server, name: str) -> Iterator[str]:
    """Open a run's result, and then its report."""
    open_result(page, server, name)
    yield "page"
    page.goto(Path("runs", name, "report.html").resolve().as_uri())
    wait_until_drawn(page)
    yield "report"


def amount(text: str) -> Decimal:
    return Decimal(text.split(maxsplit=1)[0].replace(MINUS, "-").replace(",", ""))


def test_a_trade_has_its_headline_rounded_prices_and_the_reason_for_a_short_fill(tab: Page, served: Server) -> None:
    for where in both(tab, served, "demo"):
        expect(card(tab, "Trades")).to_contain_text("stop 3.7125 from the entry")
        press(tab, "Trade 2")
        trade = card(tab, "Trade")
        expect(trade.locator("blockquote p", has_text=re.compile("^Quillmere confirms its outlook"))).to_be_visible()
        expect(trade).to_contain_text(
            re.compile(r"order to buy 1288 .*Bought 1270 .*The other 18 did not fill.*limit on")
        )
        expect(trade).to_contain_text("The other 18 did not fill. Order canceled: no position left to close")
        assert re.findall(r"\{\{|max_notional|\d\.\d{6,}", trade.text_content() or "") == [], where


def test_a_fill_has_one_time_in_the_trades_the_log_and_its_causes(tab: Page, served: Server) -> None:
    open_result(tab, served, "demo")
    expect(card(tab, "Trades").get_by_role("row").nth(3)).to_contain_text("2025-03-31 13:30")
    press(tab, "Trade 3")
    expect(card(tab, "Trade")).to_contain_text("2025-03-31 13:30:00 Bought 1202")
    card(tab, "Log").get_by_label("Show").select_option("orders")
    fill = card(tab, "Log").get_by_role("link", name="Bought 1202")
    expect(fill.locator("time")).to_have_text("2025-03-31 13:30:00")
    fill.click()
    expect(tab.get_by_role("dialog").locator("time").first).to_have_text("2025-03-31 13:30:00")
    expect(tab.get_by_role("dialog")).to_contain_text("The book learned of it at 2025-03-31 20:00:00")


def test_frictions_are_worked_out_with_recorded_votes(tab: Page, served: Server) -> None:
    open_result(tab, served, "demo")
    press(tab, "Work it out")
    expect(card(tab, "From the idea to reality").get_by_role("row").last).to_contain_text(f"{MINUS}3,375.94")
    tab.set_viewport_size(NARROW_PHONE)
    assert tab.evaluate(CUT_AMOUNTS) == []


def test_the_commands_on_a_runs_page_name_its_folder_and_run_as_printed(tab: Page, served: Server) -> None:
    open_result(tab, served, "demo")
    printed = tab.locator("main code", has_text=re.compile("^quorum .*runs/demo")).all_text_contents()
    assert "quorum control pending ./runs/demo" in printed
    assert {quorum(*each.split()[1:]).code for each in printed} == {0}
    expect(tab.locator("main code", has_text=re.compile(r"\bRUN\b"))).to_have_count(0)


def test_days_are_dated_like_the_candles_and_counted_as_trading_days(tab: Page, served: Server) -> None:
    for _ in both(tab, served, "split"):
        drawdown = card(tab, "Performance").locator("> .caption").inner_text()
        found = re.fullmatch(r"Max drawdown: peak (\S+), lowest (\S+), recovered (\S+)\.", drawdown)
        assert found, drawdown
        assert set(found.groups()) <= set(DAYS)
        expect(tab.locator("body")).to_contain_text(f"to {DAYS[-1]} ·")
    for _ in both(tab, served, "demo"):
        expect(card(tab, "Performance")).to_contain_text("peak 2025-03-24, lowest 2025-03-26")
        expect(card(tab, "Luck or skill")).to_contain_text("covers 21 trading days")


def test_a_reason_is_in_the_shares_of_the_chart(tab: Page, served: Server) -> None:
    trips = list(csv.DictReader(Path("runs/split/round_trips.csv").read_text().splitlines()))
    for trip in trips:
        figures = {name: float(value) for name, value in re.findall(r"(\w+) ([\d.]+)", trip["entry_reason"])}
        assert figures["span"] < 0.02 * figures["mean"], trip
    last = trips[-1]
    assert last["opened_at"] > DAYS[170]
    assert figures["mean"] == pytest.approx(float(last["entry_price"]), rel=0.05)

    assert quorum("strategy", "trust", "rule.py").code == 0
    open_result(tab, served, "split")
    with tab.expect_response(lambda x: "/chart?" in x.url and "indicators=true" in x.url) as response:
        press(tab, f"Trade {last['number']}")
    lines = {each["pane"]: each["values"] for each in response.value.json()["lines"]}
    for pane, name in (("", "mean"), ("ATR 5", "span"), ("RSI 5", "strength")):
        assert pytest.approx(figures[name], rel=1e-5) in lines[pane]
    expect(card(tab, "Trade")).not_to_contain_text("For a split")

    before = max((each for each in trips if each["opened_at"] < DAYS[131]), key=lambda each: each["opened_at"])
    press(tab, f"Trade {before['number']}")
    expect(card(tab, "Trade")).to_contain_text("For a split, the chart divides the entry's by 4.")


def test_contributions_add_up_to_the_profit(tab: Page, served: Server) -> None:
    summary = json.loads(Path("runs/fund/summary.json").read_bytes())

    def check() -> None:
        rows = card(tab, "Instruments").locator("tbody tr, tfoot tr")
        expect(rows.locator("td:first-child")).to_contain_text(["@x", "@x", "Interest", "Total"])
        *parts, total = ([*map(amount, row.locator(".gain").all_text_contents())] for row in rows.all())
        assert [sum(column) for column in zip(*parts, strict=True)] == total
        assert float(total[0]) == pytest.approx(summary["end_equity"] - summary["start_equity"], abs=0.01)
        assert float(total[1]) == pytest.approx(summary["metrics"]["total_return_pct"], abs=0.005)
        assert float(parts[-1][0]) == round(-summary["overnight"]["interest"], 2)

    for where in both(tab, served, "fund"):
        check()
        if where == "page":
            tab.get_by_role("link", name="Chart and trades").click()
            expect(card(tab, "Moment")).to_be_visible()
            check()


@pytest.mark.parametrize("name", ["fund", "demo"])
def test_a_narrow_phone_cuts_no_amount(tab: Page, served: Server, name: str) -> None:
    def cut() -> list[str]:
        wait_until_drawn(tab)
        tab.locator("details").evaluate_all("all => all.forEach((each) => (each.open = true))")
        assert tab.evaluate("document.documentElement.scrollWidth") <= NARROW_PHONE["width"]
        return list(tab.evaluate(CUT_AMOUNTS))

    tab.set_viewport_size(NARROW_PHONE)
    found = {}
    for where in both(tab, served, name):
        found[where] = cut()
        if where == "page":
            book = re.findall(r"book=([^&]+)", tab.evaluate("decodeURIComponent(location.hash)"))[0]
            for page, more in (("book", {}), ("book", {"trade": 1}), ("models", {}), ("books", {})):
                visit(tab, page, book=book, **more)
                found[f"{page} {more}"] = cut()
            visit(tab, "compare", runs=",".join(each.id for each in served.sources.all()))
            found["compare"] = cut()
    assert not any(found.values()), json.dumps(found)
    assert_accessible(tab)


def test_an_amount_that_is_scrolled_out_or_broken_counts_as_cut(tab: Page) -> None:
    tab.set_content(
        "<main><p>1.25</p><p style='width: 20px; overflow: auto'>2,000.00</p>"
        "<p style='width: 20px; overflow-wrap: anywhere'>3,000.00</p></main>"
    )
    assert [each.split()[0] for each in tab.evaluate(CUT_AMOUNTS)] == ["2,000.00", "3,000.00"]


def test_a_renamed_run_has_its_name_and_note_in_its_report_and_passes_its_audit(tab: Page, served: Server) -> None:
    report = Path("runs/named/report.html").resolve()
    replay = "replay", "book.yaml", "--out", report.parent, "--force"
    assert quorum(*replay).code == 0
    written = report.read_bytes()
    open_result(tab, served, "named")

    def edit(name: str, note: str) -> None:
        tab.get_by_role("button", name="Edit").click()
        tab.get_by_role("dialog").get_by_label("Name").fill(name)
        tab.get_by_role("dialog").get_by_label("Note").fill(note)
        press(tab.get_by_role("dialog"), "Save")
        expect(tab.get_by_role("dialog")).to_have_count(0)

    edit("First", "A note")
    edit("", "")
    assert report.read_bytes() == written
    edit(HOSTILE, "Worth paper trading </header>")
    with tab.expect_download() as download:
        tab.get_by_role("link", name="Download the report").click()
    assert download.value.path().read_bytes() == report.read_bytes()
    assert quorum("audit", report.parent).code == 0

    tab.goto("about:blank")
    assert quorum(*replay).code == 0
    tab.goto(report.as_uri())
    expect(tab).to_have_title(re.compile(f"^{re.escape(MARKUP)}.* · small: "))
    expect(tab.get_by_role("heading", level=1)).to_have_text(f"{MARKUP}\\u202ex · small")
    expect(tab.locator("header")).to_contain_text("Worth paper trading </header>")

    report.write_bytes(report.read_bytes().replace(b"Worth paper", b"<b>Worth</b> paper"))
    assert quorum("audit", report.parent).code == 1


def test_firefox_draws_the_report_as_chromium_does(firefox: Firefox, tab: Page, root: Path) -> None:
    texts = "() => [...document.querySelectorAll('.tiles, table, .beside')].map((each) => each.textContent)"
    choose = "() => document.querySelector('[aria-label=\"Trade 2\"]').click()"
    colours = """() => [...document.querySelectorAll("time-chart")].map((chart) => {
      const canvas = chart.querySelector("canvas");
      const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
      return new Set(new Uint32Array(data.buffer)).size;
    })"""
    for name in ("fund", "demo"):
        report = root / "runs" / name / "report.html"
        tab.goto(report.as_uri())
        press(tab, "Trade 2")
        expect(card(tab, "Trade")).to_be_visible()
        firefox.open(report, **NARROW_PHONE)
        firefox.evaluate(choose)
        wait_for(lambda: firefox.evaluate("() => Boolean(document.querySelector('.beside'))"))
        assert firefox.evaluate(texts) == tab.evaluate(texts)
        wait_for(lambda: min(firefox.evaluate(colours)) > 10)
        assert firefox.evaluate(CUT_AMOUNTS) == []
    assert firefox.errors == []
