"""`quorum new`: short books that trade, match their JSON Schema, and are never overwritten by accident."""

import json
import math
import re
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest
import yaml
from jsonschema import Draft7Validator
from typer.testing import CliRunner, Result

from quorum.books.docstrings import setting_docs
from quorum.books.files import load_book, parse_settings
from quorum.books.fitting import Fitted
from quorum.books.starter import book_yaml
from quorum.cli.main import app
from quorum.files.strict_yaml import parse_yaml
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.jsonschema import book_schema
from quorum.schemas.book.settings import Section
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import Mode
from tests.support.cli.commands import quorum
from tests.support.cli.commands import refusal as command_refusal
from tests.support.replay.archives import BTC, DAY, ETH, Row, archive, tweet

VALIDATOR = Draft7Validator(book_schema(setting_docs()))
NO_ARCHIVE = ("--archive", "", "--instrument", "C@x")


def run(*args: str | Path) -> Result:
    return CliRunner().invoke(app, ["new", *map(str, args)])


def refusal(*args: str | Path) -> str:
    """Return the one-line error for bad input."""
    result = run(*args)
    assert isinstance(result.exception, BookError)
    assert result.exception.exit_code == 2
    message = str(result.exception)
    assert "\n" not in message
    return message


def settings_of(kind: type[Section]) -> set[str]:
    """Return the names of all settings in a section and its subsections."""
    names: set[str] = set()
    for field in msgspec.structs.fields(kind):
        names.add(field.encode_name)
        for inner in (field.type, *get_args(field.type)):
            if isinstance(inner, type) and issubclass(inner, Section):
                names |= settings_of(inner)
    return names


def moving(
    bars: int, key: str = BTC, length_min: int = 1, digits: int = 2, closed_on: tuple[int, ...] = ()
) -> list[Row]:
    """Return bars whose price oscillates with a period of about 900 bars, without those on `closed_on` weekdays."""
    length_ns = length_min * NS_PER_MIN
    rows = []
    for i in range(bars):
        opened = DAY + i * length_ns
        price = round(100 + 10 * math.sin(i / 150) + 0.1 * (-1) ** i, digits)
        if (opened // NS_PER_DAY + 3) % 7 not in closed_on:
            times = (opened, opened + length_ns, opened + length_ns)
            rows.append((key, *times, price, price, price, price, 70_000.0, length_ns))
    return rows


@pytest.mark.parametrize(
    ("mode", "length_min", "closed_on"),
    [("consensus", 1, ()), ("override", 60, ()), ("advisory", 1440, ()), ("consensus", 1440, (5, 6))],
)
@pytest.mark.slow
def test_a_new_book_trades_on_an_archive_without_texts(
    mode: str, length_min: int, closed_on: tuple[int, ...], tmp_path: Path
) -> None:
    archive(tmp_path / "a", bars=moving(2000, length_min=length_min, closed_on=closed_on))
    assert quorum("new", tmp_path / "b.yaml", "--archive", tmp_path / "a", "--mode", mode).code == 0
    result = quorum("replay", tmp_path / "b.yaml", "--out", tmp_path / "run", "--no-report", "--json")
    assert (result.code, result.err) == (0, "")
    assert (tmp_path / "run" / "trades.csv").read_text().count("\n") > 2
    book = load_book(tmp_path / "b.yaml")
    assert book.features.bar_s == 60 * length_min
    assert (book.analysts.every_min, book.venue.latency_ms) == ((15, 100) if length_min == 1 else (length_min, 0))
    assert book.periods_per_year == (252 if closed_on else 365)


@pytest.mark.parametrize("has_archive", [True, False])
@pytest.mark.slow
def test_on_prices_alone_a_new_book_trades_and_says_who_decides(has_archive: bool, tmp_path: Path) -> None:
    folder = archive(tmp_path / "a", bars=moving(2000))
    assert quorum("new", tmp_path / "b.yaml", "--archive", folder if has_archive else "", "--instrument", BTC).code == 0
    assert (
        quorum("replay", tmp_path / "b.yaml", "--archive", folder, "--out", tmp_path / "run", "--no-report").code == 0
    )
    assert "the only voter, trend" in quorum("explain", tmp_path / "run", "--notes").out
    assert (tmp_path / "run" / "trades.csv").read_text().count("\n") > 2


@pytest.mark.parametrize("fallback", ['""', "trend"])
@pytest.mark.slow
def test_with_few_texts_a_new_book_acts_only_on_a_quorum(fallback: str, tmp_path: Path) -> None:
    archive(tmp_path / "a", bars=moving(2000), tweets=[tweet("a", key="BTC")])
    path = tmp_path / "b.yaml"
    assert quorum("new", path, "--archive", tmp_path / "a").code == 0
    path.write_text(path.read_text().replace("{agree: 2}", f"{{agree: 2, fallback: {fallback}}}"))
    result = quorum("replay", path, "--out", tmp_path / "run", "--no-report", "--json")
    questions = msgspec.json.decode(result.out)["questions"]
    assert (questions["fallbacks"], questions["none"]["abstained"] > 100) == (0, True)


def test_a_new_book_takes_instruments_and_text_keys_from_the_archive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    archive(
        Path("archive"),
        bars=[*moving(50, "SPY/USD@x"), *moving(50, ETH, digits=1)],
        tweets=[tweet(key, key=key) for key in ("SPY", "QQQ", "market")],
    )
    path = Path("deep") / "My first Book!.yaml"
    result = run(path)
    assert result.exit_code == 0
    assert result.stdout.splitlines()[0] == str(path)
    book = load_book(path)
    assert (book.name, book.strategy.mode, book.archive) == ("my-first-book", "consensus", "../archive")
    assert [(each.id, each.tick_size, str(each.lot_size)) for each in book.instruments] == [
        (ETH, None, "0.0001"),
        ("SPY/USD@x", None, "1"),
    ]
    assert (book.analysts.models, book.consensus.agree) == (("vader", "finance", "trend"), 2)
    assert (book.consensus.fallback, book.text.keys) == ("", ("SPY", "market"))


@pytest.mark.parametrize(
    ("symbol", "is_followed"), [("7203.T", True), ("AAPL.US", True), ("BA.L", False), ("000001.SS", False)]
)
def test_a_new_book_follows_a_bare_ticker_unless_it_may_be_another_company(
    tmp_path: Path, symbol: str, *, is_followed: bool
) -> None:
    ticker = symbol.partition(".")[0]
    archive(tmp_path / "a", bars=moving(50, f"{symbol}@x"), tweets=[tweet(key, key=key) for key in (ticker, symbol)])
    assert quorum("new", tmp_path / "b.yaml", "--archive", tmp_path / "a").code == 0
    assert (ticker in load_book(tmp_path / "b.yaml").text.keys) == is_followed


def test_a_book_for_data_without_volume_has_no_volume_limit(tmp_path: Path) -> None:
    rows = [(*row[:-2], 0.0, row[-1]) for row in moving(2000)]
    archive(tmp_path / "a", bars=rows)
    assert quorum("new", tmp_path / "b.yaml", "--archive", tmp_path / "a").code == 0
    assert load_book(tmp_path / "b.yaml").instruments[0].volume == "none"


def test_command_line_options_reach_the_book(tmp_path: Path) -> None:
    path = tmp_path / "b.yaml"
    pairs = ("--instrument", "BTC/USDT@binance", "--instrument", "ETH/USDT@binance")
    run(path, *pairs, "--mode", "advisory", "--archive", "")
    book = load_book(path)
    assert [instrument.id for instrument in book.instruments] == ["BTC/USDT@binance", "ETH/USDT@binance"]
    assert (book.text.keys, book.currency) == (("BTC", "ETH"), "USDT")
    assert (book.strategy.mode, book.archive) == ("advisory", "")


def test_rejects_an_archive_that_cannot_be_traded(tmp_path: Path) -> None:
    made = archive(tmp_path / "a", bars=[*moving(50), *moving(50, ETH, length_min=60)])
    texts = archive(tmp_path / "t", tweets=[tweet("a")])
    for args, error in (
        (("--archive", tmp_path / "none"), "none: no such archive; .*--archive ''"),
        (("--archive", tmp_path), "not an archive"),
        (("--archive", texts), "contains no market data"),
        (("--archive", made), f"bars of {BTC} of 60 s and {ETH} of 3600 s, .*choose with --instrument"),
        (
            ("--archive", made, "--instrument", "DOGE@x"),
            f"DOGE@x: .* has no data for it; it contains {BTC}, {ETH}",
        ),
        (("--archive", ""), "needs --instrument"),
    ):
        assert re.search(error, command_refusal("new", tmp_path / "b.yaml", *args))
    assert not (tmp_path / "b.yaml").exists()


@pytest.mark.parametrize("mode", get_args(Mode))
def test_creates_a_valid_book_in_every_mode(mode: str, tmp_path: Path) -> None:
    run(tmp_path / "b.yaml", "--mode", mode, *NO_ARCHIVE)
    assert load_book(tmp_path / "b.yaml").strategy.mode == mode


@pytest.mark.parametrize("mode", ["", *get_args(Mode)])
@pytest.mark.parametrize("rule", ["", "rsi_reversion"])
@pytest.mark.parametrize(
    "fitted",
    [
        Fitted(({"id": "A@x", "lot_size": 1},)),
        Fitted(({"id": "A/USD:USD-240329@x", "lot_size": 1},), 86_400, has_texts=False),
    ],
)
def test_the_starter_has_at_most_30_lines_and_the_full_book_is_the_same(mode: str, rule: str, fitted: Fitted) -> None:
    short, full = (book_yaml("b", fitted, mode, "a", file="b.yaml", rule=rule, full=full) for full in (False, True))
    assert len(short.splitlines()) <= 30
    first, second = (parse_settings(parse_yaml(text), Path("b.yaml")) for text in (short, full))
    assert msgspec.json.encode(first) == msgspec.json.encode(second)
    for text in (short, full):
        VALIDATOR.validate(parse_yaml(text))


@pytest.mark.parametrize("count", [1, 2, 18])
@pytest.mark.parametrize("options", [(), ("--rule", "ema_trend"), ("--rule", "ema_trend", "--mode", "advisory")])
def test_the_starter_has_at_most_30_lines_for_any_archive(count: int, options: tuple[str, ...], tmp_path: Path) -> None:
    names = [f"S{n:02}/USD@x" for n in range(count)]
    folder = archive(tmp_path / "a", bars=[row for name in names for row in moving(9, name, 1440)], tweets=[tweet("a")])
    short = tmp_path / "short" / "b.yaml"
    full = tmp_path / "full" / "b.yaml"
    written = quorum("new", short, "--archive", folder, *options).out.splitlines()
    assert quorum("new", full, "--archive", folder, *options, "--full").code == 0
    assert len(short.read_text().splitlines()) <= 30
    lines = [line for path in written for line in Path(path).read_text().splitlines() if str(folder) not in line]
    assert max(len(line) for line in lines if not line.startswith("origins:")) < 140
    assert len(written) == (2 if count == 18 else 1)
    assert [each.id for each in load_book(short).instruments] == names
    assert load_book(short) == load_book(full)
    assert load_book(short, ["instruments.0.shortable=true"]).instruments[0].shortable
    VALIDATOR.validate(parse_yaml(short.read_text()))


@pytest.mark.parametrize("listed", [None, "", "id: A@x", "[{"])
def test_rejects_an_instruments_file_without_a_list(listed: str | None, tmp_path: Path) -> None:
    (tmp_path / "b.yaml").write_text("{name: b, instruments: listed.yaml}")
    if listed is not None:
        (tmp_path / "listed.yaml").write_text(listed)
    assert "listed.yaml" in command_refusal("replay", tmp_path / "b.yaml")


@pytest.mark.parametrize(("instrument", "is_spot"), [("BTC/USDT@x", True), ("BTC/USDT:USDT@x", False)])
def test_a_book_for_a_rule_says_if_it_drops_shorts(instrument: str, is_spot: bool, tmp_path: Path) -> None:
    command = "new", tmp_path / "b.yaml", "--archive", "", "--instrument", instrument, "--rule", "ema_trend"
    assert (quorum(*command).err, load_book(tmp_path / "b.yaml").instruments[0].shortable) == ("", True)
    result = quorum(*command, "--mode=advisory", "--force")
    assert (result.code, "shortable: true" in result.err) == (0, is_spot)


def test_the_full_book_has_every_setting_with_a_comment(tmp_path: Path) -> None:
    run(tmp_path / "b.yaml", "--full", *NO_ARCHIVE)
    commented = re.findall(r"^[ #]*([a-z_]+):.*  # \S", (tmp_path / "b.yaml").read_text(), re.MULTILINE)
    assert settings_of(Book) - set(commented) == set()


def test_the_starter_names_a_schema_that_lies_beside_it(tmp_path: Path) -> None:
    run(tmp_path / "b.yaml", *NO_ARCHIVE)
    first_line = (tmp_path / "b.yaml").read_text().partition("\n")[0]
    schema = tmp_path / first_line.removeprefix("# yaml-language-server: $schema=")
    assert json.loads(schema.read_text("utf-8")) == book_schema(setting_docs())


def test_the_starter_shorts_derivatives_but_not_spot(tmp_path: Path) -> None:
    run(tmp_path / "b.yaml", "--archive", "", "--instrument", "BTC/USDT@x", "--instrument", "BTC/USDT:USDT@x")
    assert [each.shortable for each in load_book(tmp_path / "b.yaml").instruments] == [False, True]


def test_an_existing_book_is_overwritten_only_with_force(tmp_path: Path) -> None:
    path = tmp_path / "b.yaml"
    path.write_text("mine")
    assert "already exists" in refusal(path, *NO_ARCHIVE)
    assert path.read_text() == "mine"
    assert run(path, "--force", *NO_ARCHIVE).exit_code == 0
    assert load_book(path).name == "b"


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (("--mode", "democracy"), "democracy.*consensus, override, advisory"),
        (("--instrument", "BTC"), "'BTC' must have the form SYMBOL@venue"),
        (("--instrument", "a@b c"), "SYMBOL@venue"),
        (("--instrument", "C@x"), "twice"),
        (("--instrument", "A@" + "x" * 200), "length <= 100"),
    ],
)
def test_rejects_a_bad_option_and_writes_nothing(args: tuple[str, ...], reason: str, tmp_path: Path) -> None:
    assert re.search(reason, refusal(tmp_path / "b.yaml", *NO_ARCHIVE, *args))
    assert not list(tmp_path.iterdir())


def test_rejects_a_file_name_that_gives_no_valid_book_name(tmp_path: Path) -> None:
    assert "name" in refusal(tmp_path / "№.yaml", *NO_ARCHIVE)


def test_rejects_a_path_that_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert "cannot be written" in refusal(tmp_path / "file" / "b.yaml", *NO_ARCHIVE)


@pytest.mark.parametrize("hostile", ["a # b", "a: b", "'", '"', "null", "~", "- x", "{a}", "*x", "&x", "€", "1.0"])
def test_yaml_special_characters_in_values_survive_a_round_trip(hostile: str) -> None:
    text = book_yaml(
        "b", Fitted(({"id": f"{hostile.replace(' ', '')}@x", "lot_size": 1},)), "consensus", hostile, file="b.yaml"
    )
    book: dict[str, Any] = yaml.safe_load(text)
    assert book["archive"] == hostile
    assert book["instruments"][0]["id"] == f"{hostile.replace(' ', '')}@x"
