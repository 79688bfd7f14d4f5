"""From a ticker to a verdict in two commands, and on to paper trading. Every service is a server on this machine."""

import json
import re
import signal
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.books.files import load_book
from quorum.connectors.keys import ALPACA_KEYS
from quorum.importers.downloads import exchange_history
from quorum.importers.downloads.ticker import parse_ticker
from quorum.runs.log import JOURNAL, log_sha256_of
from quorum.runs.rundir import RunDir
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import QuoteTicked, SeriesPublished
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.testkit.venue.server import serve
from quorum.testkit.venue.simulation import Simulation
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.tickers import NEW, sources
from tests.support.connectors.models.scripted_model import Scripted, scripted
from tests.support.connectors.sources.services import KEYS, Article, Reply, Report, Services
from tests.support.importers.downloads.fetching import unthrottled
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.streams.transports.embedded.paper import await_entries, paper

RUN = Path("runs/nvda")


@pytest.fixture
def services(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Services]:
    with sources(tmp_path, monkeypatch) as served:
        yield served


@pytest.fixture
def model() -> Iterator[Scripted]:
    with scripted() as server:
        yield server


def voter(model: Scripted, name: str = "vllm:free") -> tuple[str, str]:
    return "--model", f"{name}@{model.settings['endpoint']}"


def succeed(*arguments: str | Path) -> str:
    done = quorum(*arguments)
    assert done.code == 0, done
    return done.out


def questions(model: Scripted) -> list[str]:
    """Return the distinct questions in the order of their dates."""
    asked: set[str] = {each["messages"][-1]["content"] for each in model.requests}
    return sorted(asked, key=lambda text: text.partition("day 20")[2])


def ago(**span: int) -> str:
    return f"{datetime.now(UTC) - timedelta(**span):%Y-%m-%dT%H:%M:%SZ}"


def test_two_commands_give_a_verdict_that_is_paid_once(services: Services, model: Scripted) -> None:
    said = succeed(*NEW, *voter(model, "openai:gpt-4o-mini"), *voter(model))
    assert "2 from gdelt" in said
    assert "2024-03-06 to 2024-03-08" in said
    services.requests.clear()
    cheap = quorum("replay", "nvda.yaml")  # under $1, so it does not ask
    assert (cheap.code, "likely USD" in cheap.err) == (0, True)
    asked = questions(model)
    assert len(model.requests) == 2 * len(asked) == 8  # before the opens of Tuesday to Friday
    assert ["carmaker" in each for each in asked] == [True, False, False, False]
    assert ["Lisbon" in each for each in asked] == [False, True, False, False]
    assert [("22.1" in each, "19.7" in each) for each in asked] == [(True, False)] * 2 + [(False, True)] * 2
    (fill,) = RunDir(RUN).events(JOURNAL, OrderFilled)
    assert (fill.side, round(fill.price, 1)) == ("buy", Decimal(165))  # Tuesday's open
    assert (RUN / "report.html").is_file()

    first = log_sha256_of(RUN)
    succeed("replay", "nvda.yaml")
    assert log_sha256_of(RUN) == first
    succeed("audit", RUN)
    sweep = "sweep", "nvda.yaml", "--workers", "1", "--vary"
    assert "no recorded answer" not in succeed(*sweep, "risk.order_pct=5,10")
    assert "no recorded answer" in quorum(*sweep, "analysts.sample=1,2").out  # it only reads the book's cassette
    assert (len(model.requests), services.requests) == (8, [])


def test_two_tickers_share_a_book_and_a_story_about_both(services: Services, model: Scripted) -> None:
    services.articles.append(Article("2024-03-06T16:00:00Z", "Google orders chips from Nvidia"))
    succeed(*NEW, "--ticker", "GOOGL", *voter(model))
    succeed("replay", "nvda.yaml")
    names = [each.press_names for each in load_book(Path("nvda.yaml")).instruments if each.traded]
    assert names == [("Nvidia",), ("Alphabet", "Google")]
    assert sum("orders chips" in each for each in questions(model)) == 2


def test_a_book_is_written_with_the_backups_news_and_names_the_missing_days(services: Services) -> None:
    services.intercept = lambda path: Reply("No.", 400) if "gdelt" in path else None
    services.latest = [Article("2024-03-08T12:00:00Z", "Nvidia presents a chip")]
    assert "1 from yahoo" in succeed(*NEW, "--model", "finance")
    assert "missing, 5: 2024-03-04 to 2024-03-08" in Path("nvda.yaml").read_text()
    services.intercept = lambda _: None
    succeed(*NEW, "--model", "finance", "--force")
    assert "missing" not in Path("nvda.yaml").read_text()


@pytest.mark.usefixtures("services")
def test_why_finds_the_daily_bar_that_a_voter_was_shown() -> None:
    succeed(*NEW, "--model", "trend")
    succeed("replay", "nvda.yaml", "--no-report")
    verdict = next(RunDir(RUN).events(JOURNAL, VerdictGiven, VerdictFailed))
    cited = json.loads(succeed("why", verdict.id, "--run", RUN, "--json"))["cited"]
    assert {each["event"]["close"] for each in cited if (each.get("event") or {}).get("type") == "BarClosed"} == {164.5}


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--model anthropic:claude-haiku-4-5", "ANTHROPIC_API_KEY"),
        ("--news finnhub", "FINNHUB_API_KEY"),
        ("--ticker NVDIA", "no prices of NVDIA"),
        ("--ticker SOL", "SOL/USD for Solana"),
        ("--ticker ../x", "write a stock like NVDA"),
        ("--from 2024-03-04T12:00", "whole days"),
        ("--from 2099-01-01 --to 2099-02-01", "no complete day to download"),
        ("--rule ema_cross", "does not apply to --ticker"),
    ],
)
def test_a_mistake_gets_one_sentence_and_leaves_nothing(
    services: Services, model: Scripted, options: str, words: str
) -> None:
    new = NEW[:2] + NEW[4:] if "--ticker" in options else NEW
    assert words in refusal(*new, *voter(model), *options.split())
    assert (services.requests, model.requests, [*Path().glob("**/nvda*")]) == ([], [], [])


def test_without_a_model_only_prices_are_downloaded_and_a_rule_trades(services: Services) -> None:
    succeed("new", "nvda.yaml", "--ticker", "NVDA", "--to", "2024-03-09", "--rule", "buy_and_hold", "--news", "gdelt")
    succeed("replay", "nvda.yaml")
    (fill,) = RunDir(RUN).events(JOURNAL, OrderFilled)
    assert (fill.key, fill.price < 110, services.requests) == ("NVDA/USD@yahoo", True, [])


@pytest.mark.usefixtures("services")
def test_nothing_is_asked_about_a_period_without_news(model: Scripted) -> None:
    assert "no news about Nvidia from 2024-03-07" in refusal(*NEW, *voter(model), "--from", "2024-03-07")
    succeed(*NEW, *voter(model))
    assert "no news in this period" in refusal("replay", "nvda.yaml", "--from", "2024-03-07", "--yes")
    assert "replay.to is 2024-03-09" in refusal("replay", "nvda.yaml", "--from", "2024-04-01")
    assert "below the book's" in refusal("replay", "nvda.yaml", "--set", "replay.cassette=a/../../b")
    assert model.requests == []

    # A book that follows only figures expects no news.
    assert "no news" not in succeed("replay", "nvda.yaml", "--from", "2024-03-07", "--yes", "--set", "follow=[sector]")
    assert model.requests


@pytest.mark.usefixtures("services")
def test_spending_stops_at_the_confirmed_maximum_and_a_rerun_knows_the_price(model: Scripted) -> None:
    succeed(*NEW, *voter(model, "openai:gpt-4o"))
    model.thinking_tokens = 60_000  # $0.61 a call
    replay = "replay", "nvda.yaml"
    assert "at most $1.4" in quorum(*replay).err
    stopped = quorum(*replay, "--yes")
    assert (stopped.code, len(model.requests)) == (1, 2)
    assert "you have agreed to, so the recording has stopped after $1.2" in stopped.err
    assert re.search(r"about \$1\.2\d \(at most \$2\.5\d\)", quorum(*replay).err)
    assert "over budget" in succeed(*replay, "--yes", "--set", "budget.per_run_usd=1.5")
    assert len(model.requests) == 2
    succeed(*replay, "--yes")
    assert len(model.requests) == 4


@pytest.mark.usefixtures("services")
@pytest.mark.parametrize(
    ("change", "words"),
    [
        ("role=Reporter", "1 of 4 questions to 'gpt-4o' show no news;"),
        ("inputs=[news]", "1 of 4 questions to 'gpt-4o' show no news, so it votes on the last price alone"),
        ("inputs=[fundamentals] --from 2024-02-20", "1 of 13 questions to 'gpt-4o' show no fundamentals"),
        ("role=Reporter", "cut-off (gpt-4o: not stated)"),
        ("cutoff=2024-03-05", "cut-off (gpt-4o: 2024-03-05)"),
    ],
)
def test_a_doubt_is_stated_before_paying_and_in_the_result(model: Scripted, change: str, words: str) -> None:
    succeed(*NEW, *voter(model, "openai:gpt-4o"))
    replay = "replay", "nvda.yaml", "--no-report", *f"--set models.gpt-4o.{change}".split()
    assert words in quorum(*replay).err
    assert model.requests == []
    assert words in succeed(*replay, "--yes")


@pytest.mark.usefixtures("services")
def test_a_chart_reader_that_only_sells_gets_that_caveat_alone(model: Scripted) -> None:
    succeed(*NEW, *voter(model))
    model.answer = model.answer.replace("BUY", "SELL")
    said = succeed("replay", "nvda.yaml", "--set=models.free.cutoff=2024-03-01", "--set=models.free.inputs=[chart]")
    assert "all 4 signals were SELL, but instruments.shortable is false" in said
    assert not re.search("cut-off|show no", said)


@pytest.mark.usefixtures("services")
@pytest.mark.parametrize(("status", "calls"), [(401, 1), (402, 1), (403, 1), (404, 20)])
def test_others_are_not_paid_while_a_model_only_fails(model: Scripted, status: int, calls: int) -> None:
    def answer_after_the_first_failure() -> None:
        wait_for(lambda: bool(failing.requests))
        time.sleep(0.2)

    with scripted() as failing:
        failing.status = status
        failing.before_reply = lambda: time.sleep(0.02)
        model.before_reply = answer_after_the_first_failure
        succeed(*NEW, *voter(model, "openai:gpt-4o"), *voter(failing))
        done = quorum("replay", "nvda.yaml", "--yes", "--from", "2024-02-01")
    assert (done.code, len(failing.requests), f"HTTP {status}" in done.err) == (1, calls, True)
    assert len(model.requests) <= 1  # of 25


@pytest.mark.usefixtures("services")
def test_answers_from_another_server_are_reused_with_a_notice(model: Scripted) -> None:
    succeed(*NEW, *voter(model))
    succeed("replay", "nvda.yaml")
    assert "another endpoint" not in quorum("replay", "nvda.yaml").err
    moved = quorum("replay", "nvda.yaml", "--set", "models.free.endpoint=http://127.0.0.1:1/v1")
    assert (moved.code, "'free' that were recorded at another endpoint" in moved.err) == (0, True)


@pytest.mark.usefixtures("services")
def test_an_exchange_that_cannot_be_reached_is_given_up_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchange_history, "connect", lambda name: unthrottled(name, {"rest": "http://127.0.0.1:1"}))
    monkeypatch.setattr(exchange_history, "FIRST_WAIT_S", 0.001)
    assert re.search("after 3 tries.*check your network", refusal(*NEW, "--model", "finance", "--ticker", "BTC"))


@pytest.mark.usefixtures("services")
def test_keys_choose_the_sources(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in KEYS.items():
        monkeypatch.setenv(name, value)
    assert "lists no company" in succeed(*NEW[:3], "SPY", *NEW[4:], "--model", "finance")
    book = load_book(Path("nvda.yaml"))
    assert ([each.id for each in book.instruments], book.follow) == (["SPY/USD@alpaca"], ("alpaca", "finnhub"))
    monkeypatch.delenv("EDGAR_IDENTITY")
    assert "EDGAR_IDENTITY" in succeed("new", "other.yaml", *NEW[2:], "--model", "finance")


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("brk-b", "BRK.B alpaca USD"),
        ("7203.T", "7203.T yahoo USD"),
        ("BTC", "BTC coinbase USD"),
        ("BTC@yahoo", "BTC yahoo USD"),
        ("SOL-USD", "SOL coinbase USD"),
        ("SOL/USDT", "SOL binance USDT"),
        ("ETH/EUR@kraken", "ETH kraken EUR"),
    ],
)
def test_a_ticker_names_its_market(text: str, meant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ALPACA_KEYS[0], "key")
    assert " ".join(parse_ticker(text)) == meant


def venue(exchange: str, symbol: str) -> Simulation:
    settings: dict[str, Any] = {"fee_bps": Decimal(0), "fee_in": "quote", "volatility_pct": 1, "seed": 1}
    simulation = Simulation(exchange, {symbol: Decimal(500)}, {}, {}, **settings)
    simulation.invent_past()
    return simulation


def trade_on_paper(book: str, url: str, services: Services, feed: str, headline: str, *changes: str) -> None:
    """Let a headline lead to a fill. Its source is polled every second, and the models are asked at once."""
    Path("feeds.yaml").write_text(f"feeds: {{news: {{kind: source, poll_s: 1, {feed}}}}}")
    options = (f"--set={each}" for each in ("analysts.on_news=true", *changes))
    with paper(f"{book}.yaml", "--venue-url", url, "--feeds", "feeds.yaml", *options) as process:
        await_entries(process, book, QuoteTicked, 2)
        await_entries(process, book, SeriesPublished, int(book == "nvda"))
        services.articles.append(Article(ago(minutes=20), headline))
        await_entries(process, book, NewsPublished)
        await_entries(process, book, OrderFilled)
        process.send_signal(signal.SIGINT)
        assert process.wait(PATIENCE_S) == 0
    succeed("books", "export", book, "--out", "live")
    succeed("audit", "live")


@pytest.mark.slow
def test_a_coin_is_replayed_and_trades_on_paper(
    services: Services, model: Scripted, monkeypatch: pytest.MonkeyPatch
) -> None:
    services.articles.append(Article(ago(days=3), "A pension fund buys Bitcoin"))
    with serve(venue("coinbase", "BTC/USD").answer) as url:
        monkeypatch.setattr(exchange_history, "connect", lambda name: unthrottled(name, {"rest": url}))
        new = "new", "btc.yaml", "--from", ago(days=5)[:10], *voter(model), "--ticker"
        assert "did you mean BTC/USD" in refusal(*new, "BTX/USD")
        succeed(*new, "BTC")
        succeed("replay", "btc.yaml")
        assert sum("pension fund" in each for each in questions(model)) == 1
        assert next(RunDir(Path("runs/btc")).events(JOURNAL, OrderFilled)).side == "buy"
        succeed("audit", "runs/btc")
        feed = "source: gdelt, instrument: BTC/USD@coinbase, name: Bitcoin, is_coin: true"
        trade_on_paper("btc", url, services, feed, "A bank offers Bitcoin to its clients")
    assert "A bank offers" in str(model.requests[-1])


@pytest.mark.slow
def test_a_coin_is_asked_about_and_its_book_trades_on_paper_with_a_log_of_its_own(
    services: Services, model: Scripted, monkeypatch: pytest.MonkeyPatch
) -> None:
    services.articles.append(Article(ago(hours=3), "A pension fund buys Bitcoin"))
    with serve(venue("coinbase", "BTC/USD").answer) as url:
        monkeypatch.setattr(exchange_history, "connect", lambda name: unthrottled(name, {"rest": url}))
        (coin,) = json.loads(succeed("ask", "BTC", *voter(model), "--json"))["symbols"]
        assert (coin["consensus"], coin["stories"][0]["headline"]) == ("BUY", "A pension fund buys Bitcoin")
        assert Decimal(coin["position"]["quantity"]) > 0
        asked = log_sha256_of(Path("ask"))

        monkeypatch.chdir("ask")
        Path("ask.yaml").write_text(Path("book.yaml").read_text())
        feed = "source: gdelt, instrument: BTC/USD@coinbase, name: Bitcoin, is_coin: true"
        trade_on_paper("ask", url, services, feed, "A bank offers Bitcoin to its clients")
    assert log_sha256_of(Path()) == asked


@pytest.mark.slow
def test_a_stock_trades_on_paper_with_news_and_statements(
    services: Services, model: Scripted, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ALPACA_KEYS:
        monkeypatch.setenv(name, KEYS[name])
    succeed(*NEW, *voter(model))
    revenue = "Revenues", ago(days=130)[:10], ago(days=40)[:10], 33.3e9
    services.filings.append(Report(ago(days=10)[:-1], "10-Q", [revenue]))
    # The test venue has one stock, and the test runs at any hour.
    changes = "instruments=[{id: NVDA/USD@alpaca}]", "instruments.0.calendar=24/7", "analysts.market=''"
    with serve(venue("alpaca", "NVDA").answer) as url:
        feed = "source: alpaca, instrument: NVDA/USD@alpaca"
        trade_on_paper("nvda", url, services, feed, "Nvidia presents a chip", *changes)
    assert all(each in str(model.requests[-1]) for each in ("Nvidia presents a chip", "33.3"))
