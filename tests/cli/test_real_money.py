"""Real money states its strategy, cash and calendars at every account and command, and an older live book continues."""

import ast
import inspect
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import get_args, get_type_hints

import pytest
import yaml
from msgspec.structs import replace

from quorum.archive.venue_calendars import with_venue_calendars
from quorum.books.files import inspect_book
from quorum.cli import real_money
from quorum.cli.live.book_files import load_live_book
from quorum.cli.live.kafka_logins import require_logins
from quorum.cli.real_money import strategy_summary
from quorum.connectors.venues.adapter_choice import ADAPTERS
from quorum.schemas.book import real_money as rules
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.parse import parse_book, without_values
from quorum.schemas.errors import BookError, QuorumError
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.executor.account_checks import disagreement
from tests.support.cli.commands import ROOT, quorum
from tests.support.infra.commands import COMMAND_LINE
from tests.support.pinned import pinned
from tests.support.streams.accounts import LIMITS, REAL_BOOK

COIN_MARKETS = {"spot", "perpetuals"}
ACCOUNTS = {key: set(support.markets.split(", ")) <= COIN_MARKETS for key, support in ADAPTERS.items()}
ACCOUNTS[("own", "")] = False
"""Whether an account trades only coins, by its kind and exchange."""
SENDS_SETTINGS = {"change_request", "start_of", "starts_of", "starts"}


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def written(kind="ccxt", exchange="alpaca", symbol="SPY", without=(), **instrument):
    account = {"kind": kind, "exchange": exchange or ("gate" if kind == "ccxt" else ""), **LIMITS}
    settings = {"name": "real", "instruments": [{"id": f"{symbol}@v", **instrument}], "accounts": {"v": account}}
    path = Path("real.yaml")
    path.write_text(yaml.safe_dump(without_values(pinned(settings), without)))
    return path


def open_on_sundays():
    """Return the accounts at which a book without a calendar starts, and has none."""
    accounts = set()
    for kind, exchange in ACCOUNTS:
        try:
            if not load_live_book(written(kind, exchange), ()).instruments[0].calendar:
                accounts.add((kind, exchange))
        except BookError as error:
            if "must state the calendar of SPY@v" not in str(error):
                raise
    return accounts


def test_only_accounts_for_coins_start_without_a_calendar(monkeypatch):
    assert {kind for kind, _ in ACCOUNTS} == set(get_args(get_type_hints(AccountSettings)["kind"]))
    coins = {account for account, has_only_coins in ACCOUNTS.items() if has_only_coins}
    assert open_on_sundays() == coins

    closes = rules.closes  # a planted bug
    monkeypatch.setattr(rules, "closes", lambda each, book: closes(each, book) and book.accounts["v"].kind != "ib")
    assert open_on_sundays() - coins == {("ib", "")}


@pytest.mark.parametrize(("kind", "exchange"), ACCOUNTS)
@pytest.mark.parametrize("setting", ["strategy.rule", "cash"])
def test_every_account_needs_the_strategy_and_the_cash(kind, exchange, setting):
    with pytest.raises(BookError, match=rf"must state {setting}\. Without {setting}"):
        load_live_book(written(kind, exchange, without=[setting], calendar="24/7"), ())


def test_a_stock_at_alpaca_gets_the_calendar_that_it_would_state_and_the_summary_shows_it():
    book = load_live_book(written(), ())
    assert book == inspect_book(written(calendar="XNYS"))
    assert strategy_summary(book) == "strategy: ema_cross; cash: 100,000 USD; calendar: XNYS"
    with pytest.raises(BookError, match="must state the calendar of BTC/USD@v"):
        load_live_book(written(symbol="BTC/USD"), ())


@pytest.mark.parametrize("symbol", ["BTC/USD", "ETHUSDT", "AAA/USD"])
def test_an_own_executor_needs_no_calendar_for_a_pair(symbol):
    assert not load_live_book(written("own", "", symbol), ()).instruments[0].calendar


@cache
def definitions():
    """Return the names that each function of the command line uses. Functions of one name count as one."""
    used = {}
    for file in (ROOT / "quorum/cli").rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.FunctionDef):
                calls = (each.func for each in ast.walk(node) if isinstance(each, ast.Call))
                names = {getattr(each, "id", "") or f".{getattr(each, 'attr', '')}" for each in calls}
                used.setdefault(node.name, set()).update(names)
    return used


def reached_by(name, graph):
    reached, waiting = set(), set(graph.get(name, ()))
    while waiting:
        reached.add(called := waiting.pop())
        waiting |= graph.get(called, set()) - reached
    return {each.removeprefix(".") for each in reached}


def commands(group=COMMAND_LINE, path=()):
    for name in group.list_commands(None):
        command = group.get_command(None, name)
        if hasattr(command, "commands"):
            yield from commands(command, (*path, name))
        else:
            yield " ".join((*path, name)), inspect.unwrap(command.callback).__name__


def unchecked_doors(graph):
    reached = {line: reached_by(function, graph) for line, function in commands()}
    doors = {line for line, names in reached.items() if names & SENDS_SETTINGS}
    assert doors >= {"live", "paper", "books apply", "books rename"}
    return {line for line in doors if "unstated_settings" not in reached[line]}


def test_every_command_that_sends_settings_to_a_live_book_checks_them():
    assert unchecked_doors(definitions()) == set()
    planted = definitions() | {"paper": definitions()["paper"] - {"load_live_book"}}
    assert unchecked_doors(planted) == {"paper"}


@pytest.mark.parametrize("command", ["live", "books apply"])
def test_a_book_for_manual_trades_does_not_trade_the_example_rule(command):
    refused = quorum(*command.split(), written(exchange="binance", symbol="BTC/USD", without=["strategy"]))
    assert (refused.code, yaml.safe_load(refused.out)) == (2, {"strategy": {"rule": "none"}})
    assert "must state strategy.rule. Without strategy.rule, it trades the example ema_cross" in refused.err


@pytest.mark.parametrize(("kind", "exchange"), [("ccxt", "alpaca"), ("metatrader", "")])
def test_a_running_book_keeps_what_it_assumed_but_may_assume_nothing_new(kind, exchange, monkeypatch, capsys):
    path = written(kind, exchange, without=["strategy.rule", "cash"])
    running = inspect_book(path)
    monkeypatch.setattr(real_money, "continued_book", lambda *_, **__: running)
    assert load_live_book(path, ()) == running
    assert "real.yaml must state strategy.rule, cash, the calendar of SPY@v" in capsys.readouterr().err
    assert load_live_book(path, ["instruments.0.calendar=XNYS"]).instruments[0].calendar == "XNYS"

    with pytest.raises(BookError, match="must state the calendar of A/USD@v"):
        load_live_book(path, ["instruments=[{id: SPY@v}, {id: A/USD@v}]"])
    for other in (replace(running, strategy=replace(running.strategy, rule="none")), replace(running, accounts={})):
        running = other
        with pytest.raises(BookError, match=r"must state strategy\.rule"):
            load_live_book(path, ())


def test_an_executors_file_agrees_with_its_book_before_and_after_that_has_the_calendar():
    file = inspect_book(written())
    for running in (file, with_venue_calendars(file, None)):
        assert not disagreement(file, "v", SimpleNamespace(books=[running], started_at=lambda _: 0))


@pytest.mark.parametrize(
    ("cluster", "is_safe"),
    [
        ({}, True),
        ({"bootstrap": "localhost:9092,[::1]:9093"}, True),
        ({"bootstrap": "kafka.test:9092", "security": "sasl_ssl"}, True),
        ({"bootstrap": "kafka.test:9092", "security": "ssl", "certificate_file": "venue.pem"}, True),
        ({"bootstrap": "kafka.test:9092", "security": "ssl"}, False),
        ({"bootstrap": "127.0.0.1:9092,kafka.test:9092"}, False),
    ],
)
def test_real_money_begins_only_on_brokers_with_logins_or_on_this_machine(cluster, is_safe, monkeypatch, capsys):
    kafka, book, executions = Kafka(**cluster), parse_book(REAL_BOOK), []
    monkeypatch.setattr(KafkaLog, "executions", lambda *_: (executions, []))
    require_logins(kafka, replace(book, accounts={"test": replace(book.accounts["test"], testnet=True)}))
    if not is_safe:
        with pytest.raises(QuorumError, match="has no logins"):
            require_logins(kafka, book)
        executions.append("a fill from before the upgrade")
    require_logins(kafka, book)
    assert ("has no logins" in capsys.readouterr().err) != is_safe
