import csv
import re
import sys
from base64 import b64encode
from hashlib import sha256
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from jinja2 import DictLoader, Environment

from quorum.reports.pages.outputs import finish
from quorum.reports.pages.run_report import CompiledTemplates, script_json
from quorum.schemas.events.decisions import ConsensusReached
from tests.support.replay.fake_run import FakeRun, book_of
from tests.support.replay.plausible import HOSTILE, plausible
from tests.support.tiers import sized

BTC = "BTC/USD@x"
ETH = "ETH/USD@x"


def compiled(folder: Path, source: str) -> str:
    """Render a template through the cache in `folder`."""
    environment = Environment(loader=DictLoader({"a.html": source}), bytecode_cache=CompiledTemplates(folder))
    return environment.get_template("a.html").render(x=1)


def test_a_template_is_recompiled_only_when_it_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    cache = tmp_path / "__pycache__"
    assert compiled(cache, "{{ x }} one") == "1 one"
    with monkeypatch.context() as patched:
        patched.setattr(Environment, "_generate", lambda *_, **__: pytest.fail("compiled again"))
        assert compiled(cache, "{{ x }} one") == "1 one"
    assert compiled(cache, "{{ x }} two") == "1 two"
    assert len(list(cache.iterdir())) == 1


@pytest.mark.slow
@pytest.mark.parametrize("damage", [b"", b"j2", None])
def test_a_damaged_compiled_template_is_recompiled(
    damage: bytes | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    assert compiled(tmp_path, "{{ x }}") == "1"
    (cached,) = tmp_path.iterdir()
    for size in range(0, len(cached.read_bytes()), sized(29, nightly=1)) if damage is None else [0]:
        cached.write_bytes(cached.read_bytes()[:size] if damage is None else damage)
        assert compiled(tmp_path, "{{ x }}") == "1"


def test_renders_templates_without_a_writable_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    (tmp_path / "file").touch()
    assert compiled(tmp_path / "file", "{{ x }}") == "1"
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    assert compiled(tmp_path / "cache", "{{ x }}") == "1"
    assert not (tmp_path / "cache").exists()


class Page(HTMLParser):
    """A parsed page: elements with their attributes, and scripts separate from text."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.elements: list[tuple[str, dict[str, str]]] = []
        self.scripts: list[str] = []
        self.text = ""
        self.in_script = self.in_style = False
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, {name: value or "" for name, value in attrs}))
        self.in_script = tag == "script"
        self.in_style = tag == "style"
        if self.in_script:
            self.scripts.append("")

    def handle_endtag(self, tag: str) -> None:
        self.in_script = self.in_style = False
        self.text += " " if tag in ("td", "th", "p", "li") else ""

    def handle_data(self, data: str) -> None:
        if self.in_script:
            self.scripts[-1] += data
        elif not self.in_style:
            self.text += data

    def all(self, tag: str, css_class: str = "") -> list[dict[str, str]]:
        return [a for name, a in self.elements if name == tag and css_class in a.get("class", "")]


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A finished run of 20 days with two instruments and hostile text wherever text is allowed."""
    made = plausible(tmp_path_factory.mktemp("runs") / "run", BTC, ETH, days=20)
    finish(made, {"log_sha256": "f" * 64, "source": HOSTILE})
    return made


@pytest.fixture(scope="module")
def page(root: Path) -> Page:
    """The report of `root`."""
    return Page(root / "report.html")


def chart(page: Page) -> dict[str, Any]:
    """Return the data of the page's charts."""
    parsed: dict[str, Any] = msgspec.json.decode(page.scripts[1])
    return parsed


def words(page: Page) -> str:
    return " ".join(page.text.split())


def test_hostile_text_is_displayed_but_never_executed(root: Path, page: Page) -> None:
    assert HOSTILE in page.text
    assert 'alert("pwned")' not in "".join([page.scripts[0], *page.scripts[2:]])
    raw = (root / "report.html").read_text(encoding="utf-8")
    assert '<script>alert("pwned")' not in raw
    assert not page.all("img")
    assert not [a for _, a in page.elements if any(name.startswith("on") for name in a)]


def test_the_page_loads_no_external_resources(page: Page) -> None:
    attributes = [a for _, a in page.elements]
    assert [a for a in attributes if {"src", "href", "action", "data"} & a.keys()] == page.all("a")
    assert page.all("a") == [{"href": "https://www.tradingview.com/"}]
    assert not page.all("link")


def test_content_security_policy_allows_only_the_pages_own_scripts(page: Page) -> None:
    (policy,) = [a["content"] for a in page.all("meta") if a.get("http-equiv") == "Content-Security-Policy"]
    theme, data, *scripts = page.scripts
    assert [a.get("type", "") for a in page.all("script")] == ["", "application/json", "importmap", ""]
    hashes = [f"'sha256-{b64encode(sha256(s.encode()).digest()).decode()}'" for s in (theme, *scripts)]
    assert f"script-src {' '.join(hashes)} 'strict-dynamic';" in policy
    assert policy.startswith("default-src 'none';")
    assert data.startswith("{")


def test_every_trade_shows_its_votes_evidence_and_limits(root: Path, page: Page) -> None:
    data = chart(page)
    events = {each["event"]["id"]: each["event"] for each in data["evidence"]}
    for trade in csv.DictReader(data["trades"].splitlines()):
        assert events.keys() >= {*trade["entry_order_ids"].split(), *trade["exit_order_ids"].split()}
    consensus = next(iter(reached(root)))
    assert events.keys() >= {consensus.id, consensus.votes[0].verdict}
    assert consensus.question in {each["question"] for each in events.values() if each["type"] == "QuestionAsked"}
    assert "max_position_pct cut 14,200.00 to 10,000.00" in page.scripts[1]


def reached(root: Path) -> list[ConsensusReached]:
    used = {m.group(1) for m in re.finditer(rb'"consensus":"(\w+)"', (root / "log/proposals.jsonl").read_bytes())}
    signals = (root / "log" / "signals.jsonl").read_bytes().splitlines()
    return [
        msgspec.json.decode(line, type=ConsensusReached)
        for line in signals
        if b'"ConsensusReached"' in line[:30] and any(id in line for id in used)
    ]


def test_lists_rejections_breakers_texts_and_models(page: Page) -> None:
    text = words(page)
    for expected in (
        "Proposal to go long",
        "the drawdown breaker is open (drawdown: 11.2)",
        "The drawdown breaker tripped at 11.2 %",
        "until 2017-01-02 05:00:00",
        "was reset (cooldown)",
        "Book paused by ann: lunch",
        "drawdown breaker tripped <b>",
        "@scam was dropped: duplicate",
        "(crash <b>now</b>) while the price moved +0.02",
        "more like this",
        "too few voters took a side",
        "timeout",
    ):
        assert expected in text


def test_metrics_show_their_formulas(page: Page) -> None:
    (text,) = (
        each["meaning"] for each in chart(page)["sheet"]["result"]["performance"] if each["label"] == "Sharpe ratio"
    )
    assert "mean(x) / sd(x) · √P, where x is the daily return minus the cash rate" in text
    assert "No value when there are fewer than 5 daily returns or no variance, or trading stopped early." in text


def test_the_chart_agrees_with_the_summary(root: Path, page: Page) -> None:
    data = chart(page)
    summary = msgspec.json.decode((root / "summary.json").read_bytes())
    assert [each["instrument"] for each in data["charts"]] == [BTC, ETH]
    curve = data["sheet"]["equity"]
    assert curve["equity"][-1] == pytest.approx(summary["end_equity"])
    assert max(curve["deepest_pct"]) == pytest.approx(summary["metrics"]["max_drawdown_pct"], abs=1e-4)
    assert "drawdown breaker tripped at 11.2 %" in data["halts"]["fake"][0]["sentence"]
    assert data["league"]["calibrations"] == {name: each["calibration"] for name, each in summary["models"].items()}
    assert data["league"]["sheet"]["league"] == summary["league"]


def test_a_partial_run_shows_a_banner(tmp_path: Path) -> None:
    made = plausible(tmp_path / "run", BTC, days=2)
    finish(made, {"interrupted": True})
    page = Page(made / "report.html")
    assert "Partial result. The run was stopped at 2017-01-03 00:00:00 UTC" in words(page)
    assert [a["role"] for a in page.all("p", "banner")] == ["alert"]


def test_a_complete_run_shows_no_banner(page: Page) -> None:
    assert not page.all("p", "banner")


def test_a_run_without_trades_has_a_report(tmp_path: Path) -> None:
    run = FakeRun(tmp_path / "run", book_of(BTC))
    finish(run.write(), {})
    text = words(Page(run.root / "report.html"))
    assert "became 100,000.00 USD without a trade in" in text
    assert "Return: 0.00 %" in text
    assert text.count("No trade was made: the run spans only 0 bars, but the rule needs 50;") == 1
    assert "Verdicts" not in text
    assert "With 0 daily returns, annual figures say little." in text


@pytest.mark.slow
def test_lists_all_of_many_trades_and_explains_the_largest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.reports.measures.trades.TRADES_EXPLAINED", 2)
    summary = finish(plausible(tmp_path / "run", BTC, ETH, days=20), {})
    data = chart(Page(tmp_path / "run/report.html"))
    trades = list(csv.DictReader(data["trades"].splitlines()))
    ids = {x["event"]["id"] for x in data["evidence"]}
    explained = [each for each in trades if each["entry_order_ids"].split()[0] in ids]
    assert len(explained) < len(trades) == (summary.metrics["trades"] or 0) + summary.open_trades
    assert max(trades, key=lambda each: abs(float(each["net_pnl"] or 0))) in explained


@given(st.text(), st.text())
def test_embedded_data_cannot_close_its_script_element(key: str, value: str) -> None:
    encoded = script_json({key: f"</script><!--{value}\u2028"})
    assert b"<" not in encoded
    assert msgspec.json.decode(encoded) == {key: f"</script><!--{value}\u2028"}
