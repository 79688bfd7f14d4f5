"""Examples follow from their events, and nothing in a later split can be learned from an earlier one."""

import json
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.connectors.models.own.short_prompt import short_prompt, shown
from quorum.research.learning.data.examples import SPLITS, TrainingExample, read_manifest, read_split, sample
from quorum.research.learning.data.headlines import is_held_out
from quorum.research.learning.data.runs import explanation_examples, outcome_examples, round_trip_bps, teacher_examples
from quorum.research.learning.data.splitting import split_examples
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.verdicts import (
    PricePart,
    QuestionAsked,
    VerdictGiven,
    requests_of,
)
from tests.support.cli.commands import SESSION, quorum, refusal
from tests.support.research.learning.examples import example

RUN = RunDir(SESSION)
REQUESTS = {request.id: request for request in requests_of(RUN.events("verdict-requests", QuestionAsked)).values()}
HORIZON_NS = 15 * NS_PER_MIN
DATA = ("models", "train", "data", SESSION, "--horizon-min", "15")
SPLIT = ("--validation-from", "2024-01-01T02:00", "--test-from", "2024-01-01T03:00")


def texts_of(examples: list[TrainingExample]) -> list[str]:
    return [each.texts[0] for each in examples]


def test_an_outcome_follows_from_the_events_that_it_cites() -> None:
    prices = {part.cites: part for each in REQUESTS.values() for part in each.prompt if isinstance(part, PricePart)}
    *found, last = outcome_examples(RUN, "s", HORIZON_NS)
    assert last is None
    examples = list(filter(None, found))
    for each in examples:
        request = REQUESTS[each.events[0]]
        before = prices[each.events[1]]
        after = prices[each.events[2]]
        assert each.prompt == short_prompt(*shown(request))
        assert before.observed_at <= each.at < after.observed_at <= each.until
        assert HORIZON_NS <= each.until - each.at <= 1.5 * HORIZON_NS
        gain = after.close / before.close - 1
        assert each.action == ("BUY" if gain > 0.0022 else "SELL" if gain < -0.0022 else "HOLD")
    assert {each.action for each in examples} == {"BUY", "SELL", "HOLD"}


def test_a_question_has_no_outcome_if_the_next_price_comes_much_too_late() -> None:
    found = list(outcome_examples(RUN, "s", 2 * NS_PER_MIN))
    assert found.count(None) > len(found) / 2


def test_a_teacher_labels_with_its_own_votes_but_not_with_abstentions() -> None:
    verdicts = {each.id: each for each in RUN.events(JOURNAL, VerdictGiven) if each.model == "trend"}
    found = {each.events[1]: each.action for each in teacher_examples(RUN, "s", "trend")}
    assert found == {id: each.action for id, each in verdicts.items() if each.confidence}
    assert 0 < len(found) < len(verdicts)


def test_every_proposal_is_explained_in_its_own_words() -> None:
    found = list(explanation_examples(RUN, "s"))
    whys = {each.events[0]: each.answer for each in found if "Why?" in each.prompt}
    assert whys == {each.id: f" {each.reason}" for each in RUN.events("proposals", TradeProposed)}
    assert any("cuts the size to 9000" in each.answer for each in found)


def test_an_outcome_that_reaches_into_the_next_split_is_purged() -> None:
    spans = {"alpha": (10, 99), "beta": (10, 100), "gamma": (100, 199), "delta": (150, 200), "omega": (200, 300)}
    splits, dropped = split_examples([example(text, at=at, until=to) for text, (at, to) in spans.items()], 100, 200)
    assert [texts_of(splits[split]) for split in SPLITS] == [["alpha"], ["gamma"], ["omega"]]
    assert dropped == {"outcome reaches into the next split": 2}


def test_the_earlier_split_loses_what_it_shares_with_a_later_one() -> None:
    story = "Ostrava Trust halts all withdrawals after a large theft from its wallets"
    texts = {1: f"BREAKING: {story} https://t.co/a", 2: "Rates rise", 3: "Rates rise", 4: "Calm day", 100: "Calm day"}
    examples = [example(text, at=at, until=at) for at, text in (texts | {200: story}).items()]
    splits, dropped = split_examples(examples, 100, 200)
    assert [[each.at for each in splits[split]] for split in SPLITS] == [[2], [100], [200]]
    assert dropped == {"same prompt as another": 2, "text similar to one in a later split": 1}


def test_headlines_are_tested_on_the_fold_that_the_finance_voter_never_saw() -> None:
    texts = [f"{a}{b}x" * 2 for a in "bcdfghklmn" for b in "aeiou"]
    splits, _ = split_examples([example(text, kind="headline") for text in texts], 0, 0)
    assert texts_of(splits["test"]) == list(filter(is_held_out, texts)) != []


def test_a_sample_spans_the_period_and_limits_only_the_kinds_that_it_names() -> None:
    examples = [example("a", at=at) for at in range(1, 101)] + [example("b", kind="headline")] * 3
    assert [each.at for each in sample(examples, {"outcome": 4})] == [0, 0, 0, 1, 26, 51, 76]


def test_the_same_inputs_give_the_same_bytes_and_a_changed_file_is_refused(tmp_path: Path) -> None:
    for name in "ab":
        result = quorum(*DATA, *SPLIT, "--out", tmp_path / name)
        assert (result.code, "no price after the horizon" in result.out) == (0, True), result
    assert read_manifest(tmp_path / "a").digest == read_manifest(tmp_path / "b").digest
    train, validation, test = (read_split(tmp_path / "a", split) for split in SPLITS)
    assert max(each.until for each in train) < min(each.at for each in validation)
    assert max(each.until for each in validation) < min(each.at for each in test)
    assert all(each.request for each in test if each.kind == "outcome")
    with (tmp_path / "a" / "train.jsonl").open("a") as file:
        file.write("\n")
    with pytest.raises(ArchiveError, match="has changed since it was written"):
        read_split(tmp_path / "a", "train")


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (DATA[:3], "nothing to learn from"),
        ((*DATA[:3], "nowhere"), "nowhere: is not a run with a full log"),
        ((*DATA, "--teacher", "gpt"), "did not ask 'gpt', only "),
        ((*DATA, *SPLIT[:2]), "set both"),
        ((*DATA, *SPLIT[:3], "2030-01-01"), "is left for the test split"),
        ((*DATA, "--labeled", "l.jsonl"), "needs --labeled-until"),
        ((*DATA, "--labeled", "l.jsonl", "--labeled-until", "2020-01-01"), "l.jsonl, line 2: is not like"),
        ((*DATA, "--labeled", "gone.jsonl", "--labeled-until", "2020-01-01"), "gone.jsonl: No such file"),
    ],
)
def test_mistakes_get_one_sentence_and_write_nothing(
    args: tuple[str | Path, ...], reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("l.jsonl").write_text("\n".join(json.dumps({"text": "Up", "label": each}) for each in ("bullish", "great")))
    assert reason in refusal(*args, "--out", "out")
    assert not Path("out").exists()


def test_a_move_must_also_pay_for_a_fee_per_share(monkeypatch: pytest.MonkeyPatch) -> None:
    book = RUN.book()
    monkeypatch.setattr(RUN, "book", lambda: replace(book, venue=replace(book.venue, fee_per_share=Decimal(30))))
    first = next(filter(None, outcome_examples(RUN, "s", HORIZON_NS)))
    (price,) = (part.close for part in REQUESTS[first.events[0]].prompt if isinstance(part, PricePart))
    assert first.cost_pct == pytest.approx(0.22 + 100 * 60 / price)


@pytest.mark.parametrize(("least", "quantity", "bps"), [(5, None, 22), (50, None, 102), (50, Decimal(10), 1_002)])
def test_a_full_order_pays_at_least_the_minimum_fee(least: int, quantity: Decimal | None, bps: int) -> None:
    book = RUN.book()
    risk = replace(book.risk, order_pct=10.0, order_quantity=quantity)
    book = replace(book, cash=Decimal(100_000), risk=risk, venue=replace(book.venue, min_fee=Decimal(least)))
    assert round_trip_bps(book, book.instruments[0], 100.0) == pytest.approx(bps)


def test_a_daily_run_learns_each_session_from_its_open(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each day opens far higher and then loses 1: a model that has read the night's news cannot earn the gap."""
    monkeypatch.chdir(tmp_path)
    days = [day for n in range(56) if (day := date(2024, 4, 1) + timedelta(n)).weekday() < 5]
    opens = {day: 100 + 3 * n for n, day in enumerate(days)}
    rows = (f"{day},{price},{price},{price - 1},{price - 1},1000000" for day, price in opens.items())
    Path("ACME.csv").write_text("\n".join(["date,open,high,low,close,volume", *rows]))
    Path("book.yaml").write_text(
        "{name: daily, archive: archive, instruments: [{id: ACME@file, calendar: XNYS}], features: {bar_s: 86400},"
        " strategy: {rule: none, bias_ttl_min: 1440}, models: {one: {kind: coin}}, analysts: {models: [one]},"
        " consensus: {agree: 1}}"
    )
    for line in ("import ACME.csv", "replay book.yaml --out run --no-report", "models train data run --out examples"):
        assert (done := quorum(*line.split())).code == 0, done
    assert read_manifest(Path("examples")).horizon_ms == 86_400_000
    outcomes = [each for each in read_split(Path("examples"), "train") if each.kind == "outcome"]
    returns = {datetime.fromtimestamp(each.at // 10**9, UTC).date(): each.return_pct for each in outcomes}
    assert {day.weekday() for day in returns} == {0, 1, 2, 3, 4}
    assert returns == pytest.approx({day: -100 / opens[day] for day in returns})
    assert "--horizon-min" in refusal("models", "train", "data", "run", "--out", "other", "--horizon-min", "60")

    for line in ("replay book.yaml --out two --set strategy.bias_ttl_min=2880", "models train data two --out longer"):
        assert (done := quorum(*line.split())).code == 0, done
    assert read_manifest(Path("longer")).horizon_ms == 2 * 86_400_000, "the horizon over which it will be scored"
