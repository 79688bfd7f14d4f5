"""No text of a book may have a URL with a login, and no message or file repeats one."""

import json
from base64 import b64encode
from pathlib import Path

import httpx2
import msgspec
import pytest
from msgspec import inspect

import quorum as api
from quorum.connectors.models.keys import address_of
from quorum.connectors.models.transport import http_client
from quorum.schemas.book import logins
from quorum.schemas.book.book import Book, ModelSettings, book_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import check_book, parse_book
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.logins import has_login, without_logins
from tests.support.cli.commands import quorum
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars

SECRET = "invented4711"
WITH_USER = f"https://ann:{SECRET}@models.test/v1"
WITH_QUERY = f"https://models.test/v1?api_key={SECRET}"
PRICES = {"usd_per_million_prompt_tokens": 0, "usd_per_million_reply_tokens": 0}


def book_with(endpoint):
    model = {"kind": "openai", "model_id": "x", "endpoint": endpoint, **PRICES}
    settings = {"strategy": {"rule": "ema_cross", "mode": "advisory"}, "models": {"m": model}}
    return {"name": "b", "archive": "archive", "instruments": [{"id": BTC}], **settings}


def with_text_everywhere(kind, text):
    """Yield, for each place of a type that takes a text, its path and a value with `text` only there."""
    match kind:
        case inspect.Metadata():
            yield from with_text_everywhere(kind.type, text)
        case inspect.UnionType():
            for member in kind.types:
                yield from with_text_everywhere(member, text)
        case inspect.StructType() if kind.cls is not Code:
            for field in kind.fields:
                for path, value in with_text_everywhere(field.type, text):
                    yield (field.encode_name, *path), {field.encode_name: value}
        case inspect.DictType():
            yield (), {text: None}
            yield from ((("m", *path), {"m": value}) for path, value in with_text_everywhere(kind.value_type, text))
        case inspect.CollectionType():
            yield from ((("0", *path), [value]) for path, value in with_text_everywhere(kind.item_type, text))
        case inspect.StrType() | inspect.LiteralType() | inspect.AnyType() | inspect.DecimalType():
            yield (), text


def settings_that_let_in(url):
    cases = list(with_text_everywhere(inspect.type_info(Book), f"see {url}"))
    assert ("models", "m", "endpoint") in dict(cases)
    missed = []
    for path, value in cases:
        with pytest.raises(BookError) as refusal:
            parse_book({"name": "b", "instruments": [{"id": BTC}]} | value)
        message = refusal.value.args[0]  # as it was raised, before `str` hides a login
        if SECRET in message or "has a login" not in message or not message.startswith(".".join(path)):
            missed.append(".".join(path))
    return missed


@pytest.mark.parametrize("url", [WITH_USER, WITH_QUERY])
def test_every_text_of_the_schema_refuses_a_login_by_its_name_without_repeating_it(url):
    assert settings_that_let_in(url) == []


def test_the_check_catches_a_search_that_skips_a_section(monkeypatch):
    monkeypatch.setattr(logins, "_is_code", lambda section: "role" in section)
    assert settings_that_let_in(WITH_USER) == ["models.m.role"]


@pytest.mark.parametrize(
    "url",
    [
        f"https://{SECRET}@h.test",
        f"https://:{SECRET}@h.test",
        *(f"HTTP://ann:a{mark}{SECRET}@h.test/v1" for mark in "/?#@:"),
        f"https://ann@mail.test:{SECRET}@h.test",
        f"s3://KEY:{SECRET}@bucket",
        f"/data/s3:/KEY:{SECRET}@bucket",
        f"ann:{SECRET}@127.0.0.1:8000/v1",
        *(f"https://h.test/?a=1&{name}={SECRET}&b=2" for name in ("key", "apiKey", "X-Amz-Signature", "sig", "token")),
        f"https://h.test/#access_token={SECRET}",
        f"https://h.test/run?code={SECRET}{SECRET}",
    ],
)
def test_a_login_is_found_and_hidden(url):
    hidden = without_logins(url)
    assert (has_login(url), has_login(hidden), SECRET in hidden) == (True, False, False)


@pytest.mark.parametrize(
    "text",
    [
        "https://a.openai.azure.com/openai/deployments/d?api-version=2024-10-21",
        "https://h.test/?max_tokens=5&keyword=fed&code=AAPL",
        "https://h.test/?key=<yours>&token={{name}}",
        "https://medium.test/@ann",
        "http://localhost:8000/@ann",
        "http://[::1]:8000/v1/model@2",
        "https://h.test/a:b@c",
        "see https://h.test, or write to ann@h.test",
        "BTC/USDT:USDT@bybit",
        "NASDAQ:AAPL@tv",
        "openai:x@http://127.0.0.1:8000/v1=1/1",
        "C:/data@2024/archive",
        "write http://[USER:PASSWORD@]HOST:PORT",
    ],
)
def test_an_honest_text_is_left_alone(text):
    assert not has_login(text)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    bars(Path("archive"), 60)
    Path("b.yaml").write_text(json.dumps(book_with("https://models.test/v1")))


def files_with_secret():
    files = (file for file in Path().rglob("*") if file.is_file() and not file.name.startswith("given"))
    return [file for file in files if SECRET.encode() in file.read_bytes() or SECRET in str(file)]


@pytest.mark.usefixtures("folder")
@pytest.mark.parametrize("url", [WITH_USER, WITH_QUERY])
@pytest.mark.parametrize(
    "line",
    [
        "replay given.yaml",
        "paper given.yaml",
        "replay b.yaml --set models.m.endpoint={}",
        "replay b.yaml --set {}",
        "replay b.yaml --archive {}",
        "replay b.yaml {}",
        "replay b.yaml --set strategy.mode={}",
        "sweep b.yaml --vary models.m.endpoint=https://models.test,{}",
        "sweep given-matrix.yaml",
        "new c.yaml --set models.m.endpoint={}",
        "arena b.yaml --model openai:x@{}=0/0",
        "arena b.yaml --model unknown:x@{}",
    ],
)
def test_no_way_into_a_book_stores_or_prints_the_login(line, url):
    Path("given.yaml").write_text(json.dumps(book_with(url)))
    parameters = {"models.m.endpoint": ["https://models.test", url]}
    Path("given-matrix.yaml").write_text(json.dumps({"books": ["b.yaml"], "parameters": parameters}))
    result = quorum(*line.format(url).split())
    assert (result.code, SECRET in result.out + result.err, files_with_secret()) == (2, False, []), result
    assert "QUORUM_KEYS" in result.err or "endpoint" not in line


@pytest.mark.usefixtures("folder")
def test_python_refuses_it_too():
    with pytest.raises(QuorumError, match=r"models\.m\.endpoint.*QUORUM_KEYS"):
        api.backtest("b.yaml", models={"m": {"endpoint": WITH_USER}})


@pytest.mark.usefixtures("folder")
def test_a_run_that_has_a_login_still_opens_and_does_not_hand_it_on():
    assert quorum("replay", "b.yaml", "--out", "given", "--no-report").code == 0
    stored = Path("given/book.json")
    stored.write_text(stored.read_text().replace("https://models.test/v1", WITH_USER))
    for line in ("explain given", "replay given --set risk.order_pct=5 --out again", "new c.yaml --like given"):
        result = quorum(*line.split())
        assert (result.code, SECRET in result.out + result.err) == (0, False), result
    assert files_with_secret() == [stored]


def test_only_a_live_book_that_already_has_a_login_may_keep_it():
    clean = parse_book(book_with("https://models.test/v1"))
    logged = book_of(msgspec.json.encode(clean).decode().replace("https://models.test/v1", WITH_USER))
    check_book(logged, running=logged)
    with pytest.raises(BookError, match="has a login"):
        check_book(logged, running=clean)


def test_a_proxy_gets_its_login_from_the_environment():
    login = f"Basic {b64encode(f'ann:{SECRET}'.encode()).decode()}"
    model = ModelSettings(kind="openai", model_id="x", endpoint="https://models.test/v1")
    address = address_of(model, {"QUORUM_KEYS": "models.test=PROXY_LOGIN", "PROXY_LOGIN": login})
    proxy = httpx2.MockTransport(lambda request: httpx2.Response(200, text=request.headers["authorization"]))
    with http_client(address, lambda **options: httpx2.Client(transport=proxy, trust_env=False, **options)) as client:
        assert client.post(address.url, headers={"authorization": f"Bearer {address.key}"}).text == login
