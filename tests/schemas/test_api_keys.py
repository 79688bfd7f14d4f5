"""A recognizable key in a setting or a Python file reaches no run, log or output, and honest code is left alone."""

import json
from pathlib import Path

import pytest

import quorum as api
from quorum.books.files import inspect_book
from quorum.cli.live import book_files
from quorum.schemas.api_keys import keys_in_text
from quorum.schemas.book import logins
from quorum.schemas.book.code import Code
from quorum.schemas.book.logins import LoginInBookError, refuse_logins
from quorum.schemas.book.parse import check_book
from quorum.schemas.logins import without_logins
from tests.support.cli.commands import ROOT, quorum
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars

RANDOM = "Zq7invented4Xw9Lm2Tb6Rv1Kd8Hs3Np5Yc0Ge"
HEX = "0f1e2d3c4b5a69788796a5b4c3d2e1f0"
KEY = f"sk-proj-{RANDOM}"
RULE = "from quorum import LONG, rule\n@rule\ndef wanted(bar, last): return LONG\n"
CHECK = "from quorum import risk_check\n@risk_check\ndef fine(entry, account): return None\n"
VOTER = "def vote(question): return dict(action='BUY', confidence=1, reasoning='up')\n"
BOOK = {"name": "b", "archive": "archive", "instruments": [{"id": BTC}], "replay": {"allow": ["volume"]}}
VOTING = {"analysts": {"models": ["m"]}, "consensus": {"agree": 1}}
HOSTED = {"kind": "openai", "model_id": "gpt-5-mini"}
PLACES = {
    "strategy": {"strategy": {"rule": "given_rule.py"}},
    "risk check": {"risk": {"code": "given_check.py"}},
    "voter": VOTING | {"models": {"m": {"kind": "python", "code": "given_voter.py"}}},
    "prompt": VOTING | {"models": {"m": HOSTED | {"prompt": "given.md"}}},
    "variable": VOTING | {"models": {"m": HOSTED | {"api_key_env": KEY}}},
    "body": VOTING | {"models": {"m": HOSTED | {"extra_body": {"vendor": {"api_key": RANDOM}}}}},
}


@pytest.mark.parametrize(
    "line",
    [
        *(f"x = '{prefix}{RANDOM}'" for prefix in ("sk-", "sk-ant-api03-", "xai-", "gsk_", "hf_", "AIza", "ghp_")),
        f"# the old one was {KEY}",
        f"headers = {{'x': 'Bearer {RANDOM}'}}",
        f"x = 'AKIA{RANDOM[:16].upper()}'",
        f"x = 'https://api.test/bot123456789:AA{RANDOM[:33]}/send'",
        f"x = '''-----BEGIN EC PRIVATE KEY-----\n{RANDOM}{RANDOM}\n'''",
        f"FRED_KEY = '{HEX}'",
        f"API_KEY: str = '{HEX}'",
        f"KEY = '{RANDOM}'",
        f"client = Client(api_secret='{RANDOM}')",
        f"ccxt.kraken({{'apiKey': '{RANDOM}'}})",
        f"os.environ['VENDOR_API_KEY'] = '{HEX}'",
        f"x = os.environ.get('VENDOR_API_KEY', '{HEX}')",
        f"SECRET = (\n    '{RANDOM}'\n)",
        f"x = 'https://api.test/v1?symbol=A&apikey={HEX}'",
        "x = 'postgres://ann:invented-horse-47@db.test/prices'",
    ],
)
def test_a_key_is_found_and_hidden(line):
    key, *_ = keys_in_text(line)
    assert key.value not in without_logins(line)


@pytest.mark.parametrize(
    "line",
    [
        "API_KEY = 'OPENAI_API_KEY'",
        "API_KEY = 'openai_api_key'",
        "API_KEY_ENV = 'FINNHUBTOKEN2'",
        "API_KEY = os.environ['VENDOR_API_KEY']",
        "API_KEY = 'your-api-key-goes-here'",
        "API_KEY = 'sk-xxxxxxxxxxxxxxxxxxxxxxxx'",
        "client = Client(api_key=keyFromTheVault2024)",
        "SECRET = 'prod/trading/kraken'",
        "PRIVATE_KEY = '~/.ssh/tradingaccount.pem'",
        f"WEIGHTS_SHA256 = '{HEX}{HEX}'",
        f"CACHE_KEY = '{HEX}'",
        f"MODEL_KEY = '{HEX}{HEX}'",
        f"TOKEN = '0x{HEX}C02aaA39'",
        "KEY = 'BTC/USDT:USDT@bybit'",
        "sort_key = 'rollingVolatility20d'",
        "name = 'sk-hynix-meanreversion-2024-daily'",
        "name = 'risk-a1b2c3d4e5f6a7b8c9d0e1f2'",
        "url = f'https://{user}:{password_of_user}@db.test/?token={os.environ[NAME]}'",
        "headers = {'Authorization': f'Bearer {token_from_the_environment}'}",
    ],
)
def test_honest_code_has_no_key(line):
    assert list(keys_in_text(line)) == []


def test_no_example_or_built_in_rule_has_a_key():
    files = [*ROOT.glob("examples/**/*.py"), *ROOT.glob("quorum/strategies/**/*.py")]
    assert [(file.name, key.value) for file in files for key in keys_in_text(file.read_text())] == []


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    bars(Path("archive"), 60)
    for name, source in {"given_rule.py": RULE, "given_check.py": CHECK, "given_voter.py": VOTER}.items():
        Path(name).write_text(f"API_KEY = '{KEY}'\n{source}")
    Path("given.md").write_text(f"Vote on the price. The vendor's key is {KEY}.")


def leaks(line, settings):
    """Return the exit code of a command, and the outputs and new files that have the key."""
    Path("given.yaml").write_text(json.dumps(BOOK | settings))
    result = quorum(*line.split())
    files = (file for file in Path().rglob("*") if file.is_file() and not file.name.startswith("given"))
    texts = {str(file): file.read_bytes() for file in files} | {"output": (result.out + result.err).encode()}
    return result.code, [name for name, text in texts.items() if RANDOM.encode() in text]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(
    "line", ["replay given.yaml", "sweep given.yaml --vary cash=1000,2000", "arena given.yaml", "paper given.yaml"]
)
def test_every_door_refuses_a_key_without_repeating_it(line, place, monkeypatch):
    raised = []
    monkeypatch.setattr(logins, "LoginInBookError", lambda text: raised.append(text) or LoginInBookError(text))
    assert leaks(line, PLACES[place]) == (2, [])
    assert raised


def test_the_check_catches_a_search_that_skips_code(monkeypatch):
    monkeypatch.setattr(logins, "keys_in_text", lambda *_: ())
    assert leaks("replay given.yaml --out run --no-report", PLACES["strategy"])[1]


def test_the_refusal_names_the_constant_and_the_environment():
    with pytest.raises(LoginInBookError, match=r"given_rule\.py: line 1 \(`API_KEY`\).*os\.environ"):
        api.backtest(BOOK | PLACES["strategy"])


def test_a_function_from_python_is_checked_too():
    def wanted(bar, last):
        return float(bool("sk-proj-Zq7invented4Xw9Lm2Tb6Rv1Kd8Hs3Np5Yc0Ge"))

    with pytest.raises(LoginInBookError):
        api.backtest(BOOK, rule=wanted)


def test_a_running_book_keeps_its_key_and_gets_no_other():
    running = {"rule": Code.of("a.py", f"x = '{KEY}'")}
    refuse_logins({"rule": Code.of("a.py", f"x = '{KEY}'\ny = 1")}, running)
    with pytest.raises(LoginInBookError):
        refuse_logins({"rule": Code.of("a.py", f"x = '{KEY}2'")}, running)


def test_a_run_that_has_a_key_still_opens_and_audits(monkeypatch):
    assert quorum("strategy", "trust", "given_rule.py").code == 0
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(logins, "keys_in_text", lambda *_: ())
        assert leaks("replay given.yaml --out run", PLACES["strategy"])[0] == 0
    assert api.Run("run").metrics["fills"]
    for line in ("audit run", "audit run --code given_rule.py", "explain run", "compare run run"):
        result = quorum(*line.split())
        assert (result.code, RANDOM in result.out + result.err) == (0, False), result


def test_the_value_of_one_of_the_users_keys_is_refused_under_any_name(monkeypatch):
    monkeypatch.setenv("VENDOR_API_KEY", HEX)
    Path("given_rule.py").write_text(f"vendor = '{HEX}'\n{RULE}")
    with pytest.raises(LoginInBookError) as refusal:
        api.backtest(BOOK | PLACES["strategy"])
    assert HEX not in str(refusal.value)


@pytest.mark.parametrize("place", ["strategy", "prompt"])
def test_a_live_book_that_an_earlier_release_started_with_a_key_starts_again(place, monkeypatch, capsys):
    file = Path("given.yaml")
    file.write_text(json.dumps(BOOK | PLACES[place]))
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(logins, "keys_in_text", lambda *_: ())
        running = inspect_book(file)
    monkeypatch.setattr(book_files, "continued_book", lambda *_, **__: running)
    assert book_files.load_live_book(file, None) == book_files.load_for_worker(file, None, runs_code=False) == running
    check_book(running, running)
    assert RANDOM not in capsys.readouterr().err
