"""Every command, Python call and route keeps the rule for money, against a model that keeps its own bill.

The doors come from the product. A new one fails `test_every_door_is_classified` until it is listed here.
"""

import ast
import inspect
import shutil
import subprocess
from decimal import Decimal
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules

import pytest
import yaml

import quorum as package
from quorum.api import routes
from quorum.cli import model_spending
from quorum.cli.commands import all_commands
from quorum.connectors.models.prices import SEARCH_USD
from quorum.replay.cassette import find_questions
from quorum.runtime.allowance import COMMAND, UNASKED_USD, Allowance
from quorum.schemas.errors import QuorumError
from tests.support.api.workbench import Desk, desk, served
from tests.support.cli.commands import ROOT, quorum
from tests.support.cli.mornings import mornings
from tests.support.connectors.models.scripted_model import scripted
from tests.support.patience import PATIENCE_S
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars
from tests.support.streams.transports.embedded.paper import arguments

__all__ = ["Desk", "desk", "served"]
pytestmark = [pytest.mark.slow, pytest.mark.unaudited, pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")]
PRICE = 80
"""USD for a million tokens. One call fits into $1, and all questions of the book do not."""
BUYING_CALLS = {"Recording", "record_span", "Answering", "voters_of", "open_feed", "Comprehend", "import_documents"}
"""What a module must call to pay for anything."""
SIZES = {"risk.order_pct": [5, 10]}

ONE_OFF = {
    "replay": ["replay b.yaml --cassette new --out out", "replay b.yaml --set replay.cassette=new --out out"],
    "sweep": ["sweep b.yaml --cassette new --vary analysts.sample=0,1,2 --workers 1", "sweep matrix.yaml --workers 1"],
    "models record": ["models record b.yaml --cassette new"],
    "models arena": ["models arena b.yaml --samples 2 --workers 1"],
    "quorum.backtest": [lambda: package.backtest("b.yaml", cassette="new")],
    "quorum.sweep": [lambda: package.sweep("b.yaml", SIZES, cassette="new", workers=1)],
}
"""Doors that buy answers for a backtest."""
READ_ONLY = {
    "replay": ["replay run --set analysts.every_min=7 --out out"],
    "audit": ["audit run"],
    "why": ["why b.yaml"],
    "explain": ["explain run"],
    "models list": ["models list b.yaml"],
    "new": ["new copy.yaml --like run"],
    "quorum.features": [lambda: package.features("b.yaml")],
}
"""Doors that get a paid book, or a run whose cassette has been emptied, and must ask nothing."""
OWN_TEST = {
    "ask",
    "models test",
    "import",
    "paper",
    "live",
    "ops worker",
    "books apply",
    "POST /jobs",
    "POST /api/v1/predictions/analyze",
    "serve",
    "ops mcp",
}
"""Doors with a test below or beside this file. The server and MCP pay only through a job or a live book's gateway."""
SHARE_A_MODULE = {
    *("demo", "data download", "quorum.compare", "quorum.luck", "quorum.Sweep", "quorum.Comparison"),
    *("quorum.CaveatWarning", "quorum.gym", "POST /books/{book}/what-if", "POST /books/{book}/frictions"),
    *(f"books {name}" for name in ("show", "backup", "export", "retire", "rename")),
    *(f"models train {name}" for name in ("data", "lora", "quantize", "evaluate", "boost")),
    *(f"control {name}" for name in "pause resume kill write-off limits trade pending approve decline learn".split()),
    *("POST /tickers", "POST /archives", "POST /drafts", "POST /studies/{study}/rows/{rank}", "POST /jobs/{job}/link"),
}
"""Doors that import a buyer, but only replay recorded answers or share a module with a door that pays."""
UNCONNECTED = {
    *("compare", "status", "data check", "data sql", "data schema"),
    *(f"strategy {name}" for name in ("list", "check", "trust")),
    *(f"models {name}" for name in ("calibration", "dataset", "register", "accept", "promote", "demote")),
    *(f"venue {name}" for name in ("list", "simulate", "check", "certify", "conformance")),
    *(f"ops {name}" for name in ("acl", "alerts", "letters", "token", "key")),
    *(f"ops lake {name}" for name in ("verify", "status", "compact", "setup", "build", "restore", "postgres")),
    *(f"quorum.{name}" for name in "FLAT LONG REMOVE SHORT Bar Position Want formula indicator rule".split()),
    *(f"quorum.{name}" for name in "Account Cap Entry Halt breaker risk_check Day portfolio history columns".split()),
    *("quorum.Run", "quorum.Table", "quorum.QuorumError"),
    *("POST /events", "POST /orders", "POST /leverage", "POST /targets", "POST /books/{book}/commands"),
}
"""Doors from whose module no import leads to a buyer."""


def doors():
    """Return the module of each command, public Python name, and route that takes a POST."""
    commands = {" ".join(path): inspect.unwrap(leaf.callback).__module__ for path, leaf in all_commands().items()}
    names = {f"quorum.{name}": module for name, module in package._MODULES.items()}
    modules = [import_module(each.name) for each in iter_modules(routes.__path__, f"{routes.__name__}.")]
    posts = {
        f"POST {route.path.removeprefix(module.router.prefix)}": module.__name__
        for module in modules
        for route in getattr(getattr(module, "router", None), "routes", ())
        if "POST" in getattr(route, "methods", ())
    }
    return commands | names | posts | {"quorum.gym": "quorum.research.gym.env"}


@cache
def importers_of_buyers():
    graph = pytest.importorskip("grimp").build_graph("quorum", cache_dir=None, exclude_type_checking_imports=True)
    for lazy in graph.find_modules_directly_imported_by("quorum"):
        graph.remove_import(importer="quorum", imported=lazy)

    # This module only has the questions counted and priced.
    graph.remove_import(importer=model_spending.__name__, imported=find_questions.__name__)
    buyers = set()
    for module in graph.modules:
        file = ROOT.joinpath(*module.split(".")).with_suffix(".py")
        if file.is_file() and any(f"{name}(" in file.read_text() for name in BUYING_CALLS):
            calls = (node.func for node in ast.walk(ast.parse(file.read_text())) if isinstance(node, ast.Call))
            buyers |= {module for call in calls if getattr(call, "id", "") in BUYING_CALLS}
    return buyers.union(*map(graph.find_downstream_modules, buyers))


def test_every_door_is_classified():
    assert doors().keys() == {*ONE_OFF, *READ_ONLY, *OWN_TEST, *SHARE_A_MODULE, *UNCONNECTED}


def test_no_import_leads_from_an_unconnected_door_to_a_buyer():
    connected = {door for door, module in doors().items() if module in importers_of_buyers()}
    assert connected & UNCONNECTED == set()
    assert {*ONE_OFF, *SHARE_A_MODULE} - connected == set()


def paid_book(model, **changes):
    prices = {f"usd_per_million_{part}_tokens": PRICE for part in ("prompt", "reply")}
    return {
        "name": "b",
        "archive": "archive",
        "instruments": [{"id": BTC}],
        "models": {"one": model.settings | prices | {"max_reply_tokens": 256}},
        "analysts": {"models": ["one"]},
        "consensus": {"agree": 1},
        "replay": {"allow": ["volume"]},
    } | changes


def write_book(model, **changes):
    Path("b.yaml").write_text(yaml.safe_dump(paid_book(model, **changes)))


@pytest.fixture
def model(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    bars(Path("archive"), 600)
    Path("matrix.yaml").write_text("{books: [b.yaml], samples: 2}")
    with scripted() as server:
        write_book(server)
        yield server


@pytest.fixture
def forgetful(monkeypatch):
    """Let no door ask or estimate, so that only the gate is left."""
    monkeypatch.setattr(model_spending, "COMMAND", unlimited := Allowance())
    unlimited.confirm(Decimal("Infinity"))
    monkeypatch.setattr(find_questions, "_check_affordable", lambda *_: None)


def enter(door):
    """Use a door without a terminal, and return what it has said."""
    if isinstance(door, str):
        result = quorum(*door.split())
        return result.out + result.err
    try:
        door()
    except QuorumError as error:
        return str(error)
    return ""


def check_bill(model):
    assert PRICE * model.bill <= UNASKED_USD


def cases(table):
    return [pytest.param(door, id=f"{name}-{n}") for name, listed in table.items() for n, door in enumerate(listed)]


@pytest.mark.parametrize("door", cases(ONE_OFF))
def test_a_door_asks_before_it_pays_more_than_a_dollar(model, door):
    said = enter(door)
    assert all(way in said for way in ("terminal", "--yes", "budget")), said
    assert model.requests == []


@pytest.mark.usefixtures("forgetful")
@pytest.mark.parametrize("door", cases(ONE_OFF))
def test_a_door_that_forgets_to_ask_stops_at_a_dollar(model, door):
    assert "--yes" in enter(door)
    assert model.requests
    check_bill(model)


@pytest.mark.usefixtures("forgetful")
def test_the_calls_of_one_script_share_the_dollar(model):
    for n in range(4):
        enter(partial(package.backtest, "b.yaml", cassette=f"new-{n}"))
    check_bill(model)


@pytest.mark.usefixtures("forgetful")
@pytest.mark.parametrize(
    "bug",
    [
        ("quorum.runtime.allowance.Allowance.take", lambda *_: True),
        ("quorum.schemas.book.voters.BudgetSettings.covers", lambda *_: True),
    ],
    ids=["the gate lets every call pass", "the default counts as the user's budget"],
)
def test_a_planted_bug_is_caught(model, monkeypatch, bug):
    monkeypatch.setattr(*bug)
    enter(ONE_OFF["models record"][0])
    with pytest.raises(AssertionError):
        check_bill(model)


@pytest.mark.parametrize(
    ("budget", "more", "pays"),
    [
        ({}, "--yes", True),
        ({}, "--set budget.per_day_usd=10", True),
        ({"per_day_usd": 10}, "", True),
        ({"models": {"one": {"per_hour_usd": 9}}}, "", True),
        ({"per_call_usd": 5}, "", False),
        ({"per_day_usd": None}, "", False),
    ],
)
def test_a_yes_or_a_written_budget_pays_for_everything(model, budget, more, pays):
    write_book(model, budget=budget)
    assert quorum("strategy", "trust", "b.yaml").code == 0
    result = quorum("models", "record", "b.yaml", "--cassette", "new", *more.split())
    assert (result.code, PRICE * model.bill > UNASKED_USD) == ((0, True) if pays else (2, False))


@pytest.mark.parametrize(
    "generated",
    [
        "budget: {per_day_usd: 10}         # for all models, per real day, also in a backtest\n",
        "budget:\n  per_day_usd: 10                 # Maximum spending per UTC day, in USD.\n",
    ],
)
def test_a_budget_that_an_earlier_release_generated_is_no_consent(model, generated):
    Path("b.yaml").write_text(Path("b.yaml").read_text() + generated)
    assert quorum("strategy", "trust", "b.yaml").code == 0
    assert ("--yes" in enter(ONE_OFF["models record"][0]), model.requests) == (True, [])


def test_doors_that_only_read_ask_no_model(model):
    assert quorum(*"replay b.yaml --cassette old --out run --no-report --yes".split()).code == 0
    shutil.rmtree("old")
    Path("old").mkdir()
    model.requests.clear()
    COMMAND.reset()
    for door in (door for listed in READ_ONLY.values() for door in listed):
        enter(door)
        assert model.requests == [], door

    # A run's book spells out the default limit, which makes it no budget of the user's.
    assert "--yes" in enter("models record run/book.json --archive archive --cassette new")


@pytest.mark.usefixtures("forgetful")
def test_searches_of_the_web_count_too(model):
    write_book(model, models={"one": model.settings | {"model_id": "scripted:online", "max_reply_tokens": 64}})
    assert "--yes" in enter(ONE_OFF["models record"][0])
    assert 0 < model.bill + len(model.requests) * SEARCH_USD <= UNASKED_USD


def test_a_probe_of_many_models_asks_first(model):
    write_book(model, models={name: paid_book(model)["models"]["one"] for name in ("one", "two", "three")})
    assert ("--yes" in enter("models test b.yaml"), model.requests) == (True, [])


@pytest.mark.parametrize("forgets", [False, True])
def test_ask_pays_no_more_than_a_dollar(tmp_path, monkeypatch, request, forgets):
    if forgets:
        request.getfixturevalue("forgetful")
    with mornings(tmp_path, monkeypatch) as user:
        option = f"openai:reader@{user.model.settings['endpoint']}={PRICE}/{PRICE}"
        user.model.thinking_tokens = 3_500
        result = user.run("2026-02-04T13:00", "NVDA", "AAPL", "GOOGL", "--model", option)
        assert (result.code != 0, "--yes" in result.err, bool(user.model.requests)) == (True, True, forgets)
        check_bill(user.model)


def test_importing_documents_asks_before_dear_embeddings(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("quorum.connectors.documents.embeddings.TITAN_USD_PER_TOKEN", Decimal("0.1"))
    embedded = []
    monkeypatch.setattr("quorum.connectors.documents.embeddings.embedder", lambda _: embedded.append)
    Path("note.txt").write_text("The company has sold more chips than in the year before, and expects to sell more.")
    door = "import documents note.txt --into a --embeddings titan --key BTC --source me --known-at 2024-01-01"
    assert "--yes" in enter(door)
    monkeypatch.setattr("quorum.cli.data.documents.confirm_spending", lambda *_, **__: None)
    assert ("--yes" in enter(door), embedded) == (True, [])


@pytest.mark.parametrize("command", ["paper", "live"])
def test_a_book_that_runs_on_shows_the_cost_of_a_day_and_pays_nothing(model, command):
    write_book(model, currency="USDT", instruments=[{"id": "BTC/USDT@testvenue"}], replay={})
    started = arguments("b.yaml", command=command)
    ended = subprocess.run(
        started, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert (ended.returncode, model.requests) == (2, [])
    assert "a day (at most $10) for b needs your consent" in ended.stderr


def test_a_worker_for_a_feed_that_charges_shows_the_cost_of_a_day(tmp_path):
    feeds = tmp_path / "feeds.yaml"
    feeds.write_text("feeds: {posts: {kind: x, keys: {BTC: [bitcoin]}, url: 'http://127.0.0.1:1'}}")
    assert "up to $10 a day (2,000 posts" in enter(f"ops worker feed posts --feeds {feeds}")


def test_a_job_of_the_server_pays_nothing_without_an_amount(desk):
    with scripted() as model:
        desk.write(**paid_book(model, budget={"per_day_usd": 5}))
        assert desk.start("paper").status_code != 200
        desk.ended(desk.start("replay"))
        assert model.requests == []


def test_a_job_and_a_child_process_have_no_allowance(monkeypatch):
    assert not Allowance().take(Decimal("0.01"))
    monkeypatch.setenv("QUORUM_JOB", "no-book")
    quorum("--version")
    assert COMMAND.left == 0
