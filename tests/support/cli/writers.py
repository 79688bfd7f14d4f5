"""What each command of the tree stores, and how a test makes it do so. See tests/cli/test_stored_data.py.

Every case runs in an empty working folder, and may use the stand-ins of `mornings`.
"""

import json
from collections.abc import Callable
from datetime import date, timedelta
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import quorum as package
from quorum.archive.layout import TOPIC_FOLDERS
from tests.support.cli.commands import EXAMPLES, SESSION, quorum
from tests.support.cli.markets import dates, import_bars, write_book
from tests.support.connectors.sources.services import Article
from tests.support.importers.files.files import rows
from tests.support.lake.lakes import small_lake
from tests.support.streams.transports.embedded import rig

READS = {"--archive", "--verdicts", "--alerts", "--feeds", "--like", "--heads", "--validate", "--run", "--beside"}
READS |= {"--log", "--prompt", "--labeled", "--data", "--missed-trades", "--warm-up"}
"""Options that name a path at which no command changes what is stored."""

WRITES_NO_FILE = {
    "why": "--lake --cassette",
    "audit": "--code",
    "strategy list": "",
    "strategy check": "file",
    "data check": "archive",
    "models list": "--registry",
    "models test": "book",
    "models calibration": "runs",
    "status": "",
    "control pending": "",
    "venue list": "",
    "venue simulate": "",
    "venue conformance": "book",
    "ops acl": "",
    "ops letters": "",
    "ops mcp": "",
    "ops lake status": "lake",
    "ops lake setup": "lake",
}
"""With the further paths that each reads."""
ONLY_APPENDS = {
    "paper": "file --lake",
    "live": "books --lake",
    "ops worker": "--lake",
    "strategy trust": "paths",
    "books apply": "files",
    "venue check": "",
    **dict.fromkeys(["books retire", "books rename", "models promote", "models demote"], ""),
    **{f"control {verb}": "" for verb in "pause resume kill write-off limits trade approve decline learn".split()},
}
"""Commands that add to a book's log, a lake or the trusted code, none of which has a way to change a record."""
TESTED_APART = {
    "serve": ("runs --workspace", "tests/api/test_results.py"),
    "models record": ("book --cassette", "tests/cli/models/test_record.py"),
    "models register": ("trained --registry", "tests/research/learning/test_registry.py"),
    "models accept": ("book --registry", "tests/research/learning/test_registry.py"),
    "models train data": ("--out runs", "tests/research/learning/data/test_data.py"),
    "models train lora": ("--out --registry", "tests/training/test_lora.py"),
    "models train quantize": ("model --out", "tests/training/test_lora.py"),
    "models train evaluate": ("model", "tests/training/test_lora.py"),
    "models train boost": ("book --out", "tests/crosscheck/test_boost.py"),
    "books show": ("--code", "tests/integration/test_strategy_files.py"),
    "venue certify": ("path --out", "tests/testkit/test_certify.py"),
    "ops alerts": ("path", "tests/streams/transports/embedded/test_phone.py"),
    "ops lake restore": ("lake", "tests/integration/test_stale_lake.py"),
    "ops lake postgres": ("runs", "tests/integration/test_postgres.py"),
}
"""Commands that need a server, a model or a library that these tests lack: their paths, and where they are tested."""


def succeed(*words):
    result = quorum(*words)
    assert result.code == 0, result


# Commands that write results


class Output(NamedTuple):
    """A way to write a result at the path `out`."""

    command: str
    paths: str
    """Its parameters that name paths."""
    words: str
    """Its arguments."""
    prepare: Callable[[], object] = lambda: None
    other: str = ""
    """Further arguments with which it gives another result, which must not replace the first."""
    folder: str = "out"
    """The folder or file that it writes."""

    def run(self, *more):
        return quorum(*self.command.split(), *self.words.format(session=SESSION, examples=EXAMPLES).split(), *more)


def backtestable():
    import_bars(Path(), "A/USD@test", dates("2024-01-01", 12), [100 + n % 3 for n in range(12)])
    write_book(Path(), ["A/USD@test"], archive="archive", strategy={"rule": "buy_and_hold"})
    Path("matrix.yaml").write_text(json.dumps({"books": ["book.yaml"], "parameters": {"cash": [1e4, 2e4]}}))


def replayed():
    backtestable()
    succeed("replay", "book.yaml", "--out", "run", "--no-report")


def swept():
    backtestable()
    succeed("sweep", "book.yaml", "--vary", "cash=10000,20000", "--out", "swept")


def traded():
    with rig.running() as live:
        live.open_position()


def exported():
    traded()
    succeed("books", "export", rig.BOOK.name, "--out", "live")


def with_lake():
    small_lake(Path("lake").resolve())


OUTPUTS = {
    "demo": Output("demo", "--out", "--out out"),
    "new book": Output("new", "book", "out/b.yaml --archive archive", backtestable, "--set cash=5"),
    "new rule": Output("new", "book", "mine.py", other="--rule ema_cross", folder="mine.py"),
    "new examples": Output("new", "book", "examples", folder="examples"),
    "replay": Output("replay", "--out --cassette", "book.yaml --out out", backtestable, "--set cash=5000"),
    "replay by default": Output("replay", "", "book.yaml", backtestable, folder="runs/book"),
    "what-if": Output("replay", "", "run --set cash=7000 --out out", replayed, "--set risk.order_pct=7"),
    "row": Output("replay", "", "swept --row 1 --out out", swept, "--row 2"),
    "sweep": Output(
        "sweep", "file --out --cassette", "book.yaml --vary cash=9000,8000 --out out", backtestable, "--to 2024-01-09"
    ),
    "matrix": Output("sweep", "", "matrix.yaml --workers 1 --out out", backtestable),
    "arena": Output(
        "models arena",
        "book --out --cassette",
        "{examples}/btc.yaml --model trend --workers 1 --to 2024-01-02 --out out",
    ),
    "compare": Output("compare", "--code --html", "live --html out", exported),
    "sql": Output(
        "data sql", "--out --lake", "--query slippage --run {session} --out out", other="--run run", prepare=replayed
    ),
    "schema": Output("data schema", "--out", "--out out"),
    "dataset": Output("models dataset", "runs --out", "{session} --out out"),
    "export": Output("books export", "--out --lake", f"{rig.BOOK.name} --out out", traded),
    "heads": Output("ops lake verify", "lake --save-heads", "lake --save-heads out", with_lake),
}
WORKING_FILES = {"finished.sqlite", "lock", ".lock", "archive", "cassette"}
"""Names in a result's folder that are stores of their own, which only grow."""

PYTHON_CALLS = {
    "backtest": lambda **more: package.backtest("book.yaml", out="out", **more),
    "sweep": lambda **more: package.sweep("book.yaml", {"risk.order_pct": [5, 6]}, out="out", **more),
}


# Commands that add data


DAYS = dates("2026-01-05", 25, weekdays=True)
PERIODS = {"overlapping": (12, 20), "earlier": (0, 8), "later": (19, 25), "inside": (11, 14)}
STORED = 9, 17
"""Periods as slices of `DAYS`, which have no holiday between those that are used."""


class Data(NamedTuple):
    """A way to store the data of some `DAYS`."""

    command: str
    paths: str
    kind: str
    store: Callable[[list[str], object], object]
    """Takes the days and the `Mornings`."""
    archive: str = "archive"

    def rows(self):
        """Return the stored rows. An action's id names the version of its source, and so may change."""
        found = rows(Path(self.archive), self.kind)
        return [tuple(value for name, value in row.items() if (self.kind, name) != ("actions", "id")) for row in found]


def importing(kind, header, cells, *options):
    def store(days, _):
        lines = (f"{day}{cells.format(n=DAYS.index(day))}\n" for day in days)
        Path("export.csv").write_text(f"{header}\n{''.join(lines)}")
        succeed("import", TOPIC_FOLDERS[kind], "export.csv", *options)

    return Data("import", "paths --into", kind, store)


def _span(days):
    return days[0], date.fromisoformat(days[-1]) + timedelta(1)


def _download(*words):
    def store(days, user):
        since, until = _span(days)
        user.set_clock("2026-03-02T12:00")
        user.actions["NVDA"] = [(day, "dividend", "0.04") for day in DAYS[2::7]]
        user.services.articles[:] = [Article(f"{day}T13:00:00Z", f"Nvidia sells chips on {day}") for day in DAYS]
        with patch("quorum.importers.downloads.exchange_history.connect", lambda _: user.exchange({"BTC/USD": 100.0})):
            succeed(*(word.format(since=since, until=until) for word in words))

    return store


def _downloading(kind, what, *words):
    period = "--since", "{since}", "--until", "{until}"
    return Data("data download", "--into", kind, _download("data", "download", what, *words, *period))


def _ask(days, user):
    """Ask on the morning after the last day, when the source has only these days."""
    whole = user.bars["NVDA"]
    user.bars["NVDA"] = [bar for bar in whole if days[0] <= bar.day <= days[-1]]
    user.run(f"{_span(days)[1]}T03:00", "NVDA", "--model", "trend")
    user.bars["NVDA"] = whole


_PRICES = ",10,12,9,11.{n:02},5"
_AT_NOON = "T12:00:00Z"
_COIN = "--instrument", "BTC/USD@test"
_STOCK = "--exchange", "yahoo", "--symbol", "NVDA"
_NEW = "new", "b.yaml", "--ticker", "NVDA", "--from", "{since}", "--to", "{until}", "--force"
DATA = {
    "daily bars": importing("bars", "date,open,high,low,close,volume", _PRICES, *_COIN),
    "minute bars": importing("bars", "ts,open,high,low,close,volume", _AT_NOON + _PRICES, *_COIN, "--interval", "1m"),
    "trades": importing("trades", "ts,price,size,number", _AT_NOON + ",10,1,{n}", *_COIN),
    "quotes": importing("quotes", "ts,bid,ask", _AT_NOON + ",10,11", *_COIN),
    "funding": importing("funding", "ts,rate", _AT_NOON + ",0.0001", *_COIN),
    "actions": importing("actions", "date,action,value", ",dividend,0.1{n:02}", "--instrument", "A/USD@test"),
    "series": importing("series", "date,name,value", ",rate,{n}"),
    "news": importing("news", "ts,title", _AT_NOON + ",Story {n}", "--key", "A", "--source", "paper"),
    "tweets": importing("tweets", "ts,text,author", _AT_NOON + ",Post {n},ann", "--key", "A"),
    "stock": _downloading("bars", "ohlcv", *_STOCK),
    "dividends": _downloading("actions", "ohlcv", *_STOCK),
    "coin": _downloading("bars", "ohlcv", "--exchange", "coinbase", "--symbol", "BTC/USD", "--timeframe", "1d"),
    "articles": _downloading("news", "news", "--source", "gdelt", "--symbol", "NVDA", "--name", "Nvidia"),
    "ticker": Data("new", "", "bars", _download(*_NEW), "archives/b"),
    "ask": Data("ask", "--folder", "bars", _ask, "ask/archive"),
}


# Commands that change a store of their own


class Store(NamedTuple):
    """A command that is run twice, after which `intact` must return what it did after the first time."""

    command: str
    paths: str
    words: str
    prepare: Callable[[], object]
    intact: Callable[[], object]


def _verified():
    """Return the number of the lake's records, if it is intact."""
    return quorum("ops", "lake", "verify", "lake", "--deep").out.partition("intact: 13 segments, ")[2][:11]


def _files(folder):
    return {path: path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def _voted():
    succeed("replay", EXAMPLES / "btc.yaml", "--to", "2024-01-02", "--out", "run", "--no-report")
    Path("run/notes.txt").write_text("mine")


STORES = {
    "compact": Store("ops lake compact", "lake", "lake", with_lake, _verified),
    "build": Store("ops lake build", "lake", "lake", with_lake, _verified),
    "backup": Store("books backup", "--out", f"{rig.BOOK.name} --out out", traded, lambda: sorted(_files("out"))),
    "token": Store("ops token", "", "ann", lambda: None, lambda: _files("tokens")),
    "key": Store("ops key", "", "--operator ann", lambda: None, lambda: _files("config")),
    "earnings": Store("explain", "--code", "run --voters --keep --workers 1", _voted, lambda: _files("run")),
}
