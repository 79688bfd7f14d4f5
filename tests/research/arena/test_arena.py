"""`quorum arena` ranks planted voters as it must, pays for each answer once, and hides no failure."""

import json
import re
from collections.abc import Callable
from decimal import Decimal
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from quorum.books.model_option import model_named
from quorum.projection.timeline.run_loader import read_timeline
from quorum.reports.explain.causes import chain_of
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.research.arena.contest import Contest
from quorum.research.arena.entrants import ArenaOptions, field_of
from quorum.runs.caveat import Caveat
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictGiven
from tests.support.cli.commands import quorum, refusal
from tests.support.connectors.models.stubmodel import answer_to, stub_model
from tests.support.replay.archives import BTC, DAY, archive, bar
from tests.support.research.arena import InProcess
from tests.support.research.arena_worlds import closes_of, write_book

CLOSES = np.round(100 * np.cumprod(1 + 0.01 * np.random.default_rng(1).standard_normal(100)), 2).tolist()
VOTER = f"""
CLOSES = {[*CLOSES, 0]}
def vote(q):
    k = (q.price.observed_at - {DAY}) // {NS_PER_DAY} - 1
    rises = CLOSES[k + 1] > CLOSES[k]
    return dict(action="BUY" if %s else "SELL", confidence=1, reasoning="")
"""


@pytest.fixture(autouse=True)
def book(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("quorum.cli.backtest.sweep.pool_of", lambda *_: InProcess())
    bars = []
    for k, (before, close) in enumerate(zip([100, *CLOSES], CLOSES, strict=False)):
        at = DAY + (k + 1) * NS_PER_DAY
        prices = {"open": before, "high": max(before, close), "low": min(before, close)}
        bars.append(bar(BTC, 0, close, k, occurred_at=at, observed_at=at, interval_ns=NS_PER_DAY, volume=1e9, **prices))
    archive(tmp_path / "daily", bars=bars)
    settings = {
        "name": "b",
        "risk": {"order_pct": 10},
        "archive": "daily",
        "instruments": [{"id": BTC, "shortable": True}],
        "features": {"bar_s": 86_400, "ema_fast": 2, "ema_slow": 12},
        "strategy": {"rule": "none", "bias_ttl_min": 1440},
        "models": {"trend": {"kind": "trend"}},
        "analysts": {"models": ["trend"]},
        "consensus": {"agree": 1},
    }
    Path("b.yaml").write_text(yaml.safe_dump(settings))


def voters(**buys_if: str) -> list[str]:
    for name, condition in buys_if.items():
        Path(f"{name}.py").write_text(VOTER % condition)
    return [f"--model={name}.py" for name in buys_if]


def arena(*args: str, book: str = "b.yaml", code: int = 0) -> tuple[dict[str, Any], dict[str, Any]]:
    result = quorum("arena", book, "--json", *args)
    assert result.code == code, result
    board = json.loads(result.out)
    league = {each["name"]: each for each in board["league"]["rows"]}
    league["buy and hold"] = league["always BUY"]
    return board, {each["name"]: league[each["name"]] | each for each in board["standings"]}


@pytest.mark.slow
def test_only_the_voter_that_knows_tomorrow_has_skill() -> None:
    board, rows = arena("--samples=2", *voters(oracle="rises", bull="True"))
    assert board["league"]["rows"][0]["name"] == "oracle"
    assert rows["oracle"]["accuracy_pct"]["value"] == pytest.approx(100 * 97 / 98)  # one day has no move
    assert [rows[name]["has_skill"] for name in ("oracle", "bull", "coin")] == [True, False, False]
    assert "The vote does worse than its best member, oracle." in board["conclusion"]
    assert rows["bull"]["following"] == rows["bull"]["always_buy"] == rows["buy and hold"]["following"]
    assert rows["bull"]["accuracy_pct"] == rows["buy and hold"]["accuracy_pct"]
    assert len(set(rows["coin"]["sample_returns_pct"])) == 2
    assert any("All samples voted alike for oracle, bull" in each for each in board["caveats"])
    assert board["conclusion"] in Path("runs/b-arena/arena.html").read_text()

    alone = json.loads(quorum("replay", "b.yaml", "--json", "--no-report").out)
    own = next(each for each in alone["league"]["rows"] if each["name"] == "trend")
    assert (rows["trend"]["calls"], rows["trend"]["right"]) == (2 * own["calls"], 2 * own["right"])
    for figure in "following", "always_buy", "interval", "judged_days":  # a second, equal sample changes nothing
        assert rows["trend"][figure] == pytest.approx(own[figure])
    assert rows["trend"]["return_pct"]["value"] == pytest.approx(alone["metrics"]["total_return_pct"], abs=1e-3)
    assert arena("--samples=1")[0]["trials"] == board["trials"] == 4  # leaving the others out forgets nothing


@pytest.mark.slow
def test_each_sample_and_prompt_is_a_call_that_is_priced_and_paid_for_once() -> None:
    with stub_model() as stub:
        stub.answer = lambda prompt: answer_to(f"{prompt}{stub.calls}")
        args = f"--model=openai:gpt-4o-mini@{stub.url}", "--prompt=numbers", "--samples=2", "--to=2017-07-24"
        costs = json.loads(quorum("arena", "b.yaml", *args, "--estimate", "--json").out)
        assert [each["model"] for each in costs] == ["gpt-4o-mini", "gpt-4o-mini + numbers"]
        assert (stub.calls, Path("runs").exists()) == (0, False)
        for _ in range(2):  # a resume does not renew the budget
            short, _ = arena(*args, "--budget-usd=0.003", code=1)
            assert 0 < Decimal(short["spent_usd"]) <= Decimal("0.003")
            assert "gpt-4o-mini + numbers" in short["excluded"]
        board, rows = arena(*args, "--budget-usd=1")
        assert arena(*args)[0] == board
    assert stub.calls == sum(each["questions"] for each in costs) == 2 * len(stub.seen)
    billed = (0.15 * stub.prompt_tokens + 0.6 * stub.reply_tokens) / 1e6
    assert float(board["spent_usd"]) == pytest.approx(billed)
    assert 2 * sum(float(rows[each["model"]]["cost_usd"]) for each in costs) == pytest.approx(billed, abs=1e-5)
    assert (rows["consensus"]["failure_pct"], rows["consensus"]["has_skill"]) == (0, False)


@pytest.mark.slow
def test_an_arena_with_missing_results_keeps_the_complete_one() -> None:
    complete, _ = arena("--samples=1", *voters(even="k % 2"))
    failed, _ = arena("--samples=1", *voters(down="1 / 0"), code=1)
    assert json.loads(Path("runs/b-arena/arena.json").read_text()) == complete
    assert json.loads(Path("runs/b-arena/partial/arena.json").read_text()) == failed


def test_a_call_is_scored_over_its_horizon_and_samples_share_the_stake() -> None:
    entered = voters(seer="CLOSES[min(k + 5, 99)] > CLOSES[k]", guesser="__import__('random').random() < 0.5")
    _, rows = arena("--samples=2", "--set=strategy.bias_ttl_min=7200", "--set=venue.taker_bps=10", *entered)
    asked = rows["seer"]["calls"] // 2
    moves = (np.divide(CLOSES[5:], CLOSES[:-5]) - 1)[-asked:]
    cost = (rows["seer"]["holding"] - rows["seer"]["always_buy"]) / asked
    assert (rows["seer"]["accuracy_pct"]["value"], rows["seer"]["stake"]) == (100, 2_000)
    assert cost >= 2_000 * 0.002
    assert rows["seer"]["following"] == pytest.approx(np.sum(2_000 * np.abs(moves) - cost), abs=0.02)
    assert rows["guesser"]["holding"] == pytest.approx(2_000 * moves.sum(), abs=0.01)


def test_refused_entrants_are_not_ranked_and_refuse_the_arena_only_if_nobody_is_left() -> None:
    Path("b.yaml").write_text(Path("b.yaml").read_text() + "cash: 100000000000000\n")  # far more than the volume
    Path("idle.py").write_text('def vote(q):\n    return dict(action="HOLD", confidence=1, reasoning="")\n')
    assert "`--allow volume`" in " ".join(refusal("arena", "b.yaml").split())

    result = quorum("arena", "b.yaml", "--json", "--model=idle.py")
    assert result.code == 0, result
    board = json.loads(result.out)
    assert {"coin", "trend"} <= board["excluded"].keys()
    assert "idle" in [each["name"] for each in board["standings"]]


def test_failures_are_counted_and_nobody_wins_by_silence() -> None:
    entered = voters(flaky="1 / (k % 10)", down="1 / 0")
    board, rows = arena("--samples=1", "--set=consensus.fallback=trend", *entered, code=1)
    assert rows["flaky"]["failure_pct"] == pytest.approx(10, abs=1)
    assert set(board["excluded"]) == {"down", "consensus"}
    assert any("ZeroDivisionError" in each for each in board["caveats"])


@pytest.mark.slow
def test_stockbench(tmp_path: Path, shared_data: Callable[[str], Path]) -> None:
    data = shared_data("stockbench")
    assert quorum("import", data / "prices.parquet", "--instrument", "{symbol}/USD@us").code == 0
    known = "--instrument={symbol}/USD@us", "--map=ts=end_date", "--map=observed_at=filing_date"
    assert quorum("import", "series", data / "financials.jsonl.gz", *known).code == 0
    only = "--set=analysts.models=[oracle]", "--set=consensus.agree=1"
    board, rows = arena("--protocol=stockbench", "--samples=1", *only, book=str(write_book(data, tmp_path)))
    closes = closes_of(data)[2]
    assert (board["start"], board["end"], board["days"]) == ("2025-03-03", "2025-06-30", 83)
    assert rows["buy and hold"]["return_pct"]["value"] == pytest.approx(
        100 * np.mean(closes[-1] / closes[0] - 1), abs=0.01
    )
    assert (next(iter(rows)), rows["oracle"]["accuracy_pct"]["value"]) == ("oracle", 100)
    assert board["conclusion"].startswith("oracle has shown skill")


@pytest.mark.parametrize(
    ("option", "reason"),
    [
        ("--model=gpt", "PROVIDER:MODEL"),
        ("--model=ollama:", "PROVIDER:MODEL"),
        ("--model=ollama:trend", "another model has that name"),
        ("--model=none.py", "none.py"),
        ("--prompt=numbers", "built-in voters"),
        ("--protocol=stockbenh", "did you mean stockbench"),
        ("--cutoff=trend=2020-01-01", "no hosted, local or Python model 'trend'"),
        ("--budget-usd=nan", "must be a number"),
        ("--from=2030-01-01", "no market data"),
    ],
)
def test_bad_input_is_refused(option: str, reason: str) -> None:
    assert reason in refusal("arena", "b.yaml", option)


@pytest.mark.parametrize(
    ("option", "name", "model_id", "endpoint"),
    [
        ("ollama:llama3.2:3b", "llama3-2-3b", "llama3.2:3b", "http://127.0.0.1:11434/v1"),
        ("vllm:Qwen/Qwen3-8B@https://gpu:1/v1", "qwen3-8b", "Qwen/Qwen3-8B", "https://gpu:1/v1"),
        ("llama-server:a.gguf", "a-gguf", "a.gguf", "http://127.0.0.1:8080/v1"),
        ("bedrock:amazon.nova-lite-v1:0", "amazon-nova-lite-v1-0", "amazon.nova-lite-v1:0", None),
    ],
)
def test_names_of_models(option: str, name: str, model_id: str, endpoint: str | None) -> None:
    found, settings = model_named(option, Path())
    assert (found, settings["model_id"], settings.get("endpoint")) == (name, model_id, endpoint)


def test_a_caveat_names_its_entrant_unless_all_share_it() -> None:
    contest = Contest(field_of(Path("b.yaml"), ArenaOptions((), (), 1, "", (), None, None, None)), {}, 30)
    caveats = {"trend": (Caveat("a", "Shared"),), "coin": (Caveat("a", "Shared"), Caveat("b", "Its own"))}
    results = {name: [SweepOutcome(setting={}, caveats=each)] for name, each in caveats.items()}
    assert {"Shared.", "coin: Its own."} <= set(contest._caveats(results))


@pytest.mark.slow
@pytest.mark.parametrize(("other", "code"), [("1 / 0", 1), ("False", 0)])
def test_a_consensus_with_its_own_questions_is_paid_for_only_if_it_can_be_ranked(other: str, code: int) -> None:
    head = "---\nname: p\nversion: 1\nshows: [price]\nsha256: draft\n---\n"
    Path("p.md").write_text(head + "Vote.\n---\n{{close}}\n{{account}}\n")
    with stub_model() as stub:
        stub.answer = lambda _: json.dumps({"action": "BUY", "confidence": 0.9, "reasoning": "It rises."})
        args = f"--model=vllm:m@{stub.url}", "--samples=1", "--to=2017-07-22", "--set=analysts.prompt=p.md"
        unused = "--set=models.unused={kind: openai, model_id: gpt-4o, batch: true}"
        alone = json.loads(quorum("arena", "b.yaml", *args, unused, "--estimate", "--json").out)[0]["questions"]
        arena(*args, *voters(other=other), code=code)
    assert (stub.calls == alone) == bool(code)


def seer(prompt: str, until: int = 99) -> str:
    """Answer as a model that recognizes a day by its last price, and knows the next close up to a day."""
    price = re.search(r"Last price: ([\d.]+)", prompt)
    k = CLOSES.index(float(price[1])) if price and float(price[1]) in CLOSES else until
    if k >= until:
        return answer_to(prompt)
    return json.dumps({"action": "BUY" if CLOSES[k + 1] > CLOSES[k] else "SELL", "confidence": 1, "reasoning": "Seen."})


def enter(url: str, *, second_round: bool = False, **voters: dict[str, Any]) -> None:
    """Replace the book's voters with served models."""
    served = model_named(f"openai:gpt-4o-mini@{url}", Path())[1]
    settings = yaml.safe_load(Path("b.yaml").read_text()) | {
        "models": {name: served | each for name, each in voters.items()},
        "analysts": {"models": list(voters)},
        "consensus": {"agree": len(voters) // 2 + 1, "second_round": second_round},
    }
    Path("b.yaml").write_text(yaml.safe_dump(settings))


@pytest.mark.slow
def test_skill_rests_only_on_the_days_after_a_known_cutoff() -> None:
    with stub_model() as stub:
        stub.answer = lambda prompt: seer(prompt, until=78)
        enter(stub.url, m={})
        for option, has_skill, days in (
            ("--samples=1", False, 0),
            ("--cutoff=m=2017-01-01", True, 98),
            ("--set=models.m.cutoff=2017-09-30", False, 21),
            ("--set=models.m.cutoff=2030-01-01", False, 0),
        ):
            board, rows = arena("--samples=1", "--budget-usd=1", option)
            assert (rows["m"]["has_skill"], rows["m"]["judged_days"]) == (has_skill, days)
            assert ("m has shown skill" in board["conclusion"]) == has_skill


@pytest.mark.slow
def test_a_python_voter_that_sees_through_the_mask_is_tested_and_has_no_skill() -> None:
    moves = np.round(np.divide(CLOSES[1:], CLOSES[:-1]) - 1, 9).tolist()
    known = f"{dict(pairwise(moves[:78]))}.get(round(q.price.return_since_ask, 9), 1) > 0"
    Path("m.py").write_text(
        f"def vote(q): return dict(action='BUY' if {known} else 'SELL', confidence=1, reasoning='')"
    )
    board, rows = arena(
        "--samples=1", "--model=m.py", "--cutoff=m=2017-09-30", "--questions=30", "--set=strategy.bias_ttl_min=1440"
    )
    assert board["memory"][0]["finding"]["before"]["arms"]["masked"]["low"] > 0
    assert [(rows[name]["has_skill"], rows[name]["judged_days"]) for name in ("m", "consensus")] == [(False, 21)] * 2


def persuaded(prompt: str) -> str:
    """Answer as the seer, or as a bull that follows it once it has read its reasons."""
    if "Your role: Seer" in prompt or "Seen." in prompt:
        return seer(prompt)
    return json.dumps({"action": "BUY", "confidence": 1, "reasoning": "It always rises."})


@pytest.mark.slow
def test_a_second_round_is_priced_paid_for_once_and_weighed_against_its_cost() -> None:
    args = "--samples=1", "--budget-usd=1", "--to=2017-09-10", "--set=venue={taker_bps: 0, slippage_bps: 0}"
    with stub_model() as stub:
        stub.answer = persuaded
        enter(stub.url, second_round=True, seer={"role": "Seer", "inputs": ["chart"]}, bull={})
        costs = json.loads(quorum("arena", "b.yaml", *args, "--estimate", "--json").out)
        board, rows = arena(*args)
        assert board["second_round"]["sentence"] in " ".join(quorum("arena", "b.yaml", *args).out.split())
    asked = costs[0]["questions"]
    falls = sum("SELL" in seer(f"Last price: {close}") for close in CLOSES[1 : asked + 1])
    assert ([each["questions"] for each in costs], stub.calls) == ([asked] * 3, 2 * asked + falls)
    (pair,) = board["likeness"]
    second = board["second_round"]
    assert (pair["same_pct"], pair["kappa"]) == (pytest.approx(100 - 100 * falls / asked), 0)
    assert (second["changed_votes"], second["has_earned_cost"]) == (falls, True)
    lead = rows["consensus + second round"]["following"] - rows["consensus"]["following"]
    assert second["gain"] - float(second["cost_usd"]) == pytest.approx(lead, abs=0.02)
    extra = float(board["spent_usd"]) - float(rows["consensus"]["cost_usd"])
    assert float(second["cost_usd"]) == pytest.approx(extra, abs=2e-6)
    assert second["sentence"] in Path("runs/b-arena/arena.html").read_text()


@pytest.mark.slow
def test_a_replay_with_a_second_round_resumes_repeats_passes_its_audit_and_is_explained() -> None:
    args = "b.yaml", "--cassette=c", "--to=2017-08-05"
    with stub_model() as stub:
        stub.answer = persuaded
        enter(stub.url, second_round=True, seer={"role": "Seer"}, bull={})
        assert "over budget" in quorum("models", "record", *args, "--set=budget.per_run_usd=0.005").err
        assert 0 < 0.15 * stub.prompt_tokens + 0.6 * stub.reply_tokens <= 5_000
        assert quorum("models", "record", *args, "--yes").code == 0
    assert quorum("replay", *args, "--out=run").code == quorum("audit", "run").code == 0
    run = RunDir(Path("run"))
    verdicts = list(run.events(JOURNAL, VerdictGiven))
    assert len(verdicts) == stub.calls
    second = next(each for each in verdicts if each.is_second_round)
    first = next(each for each in verdicts if each.question == second.question)
    sale = next(x for x in run.events("orders", OrderRequested) if (x.side, x.role) == ("sell", "entry"))
    for event, words in (first, "asked again"), (second, "Another voter:"), (sale, "first answer of bull"):
        why = quorum("why", event.id, "--run=run", *["--cassette=c"] * (event is not sale))
        assert (why.code, words in why.out, "IS NOT" in why.out) == (0, True, False), why
    chain = chain_of(read_timeline(run.root), sale)
    assert sorted((x.models, "second round" in x.user) for x in chain.prompts) == [
        ([name], is_second) for name in ("bull", "seer") for is_second in (False, True)
    ]
