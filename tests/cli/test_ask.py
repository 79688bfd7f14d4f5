"""`quorum ask` on simulated mornings. Every service is a server on this machine."""

import json
import re
from collections.abc import Iterator
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random

import pytest

from quorum.books.files import load_book
from quorum.runs.log import JOURNAL, log_sha256_of
from quorum.runs.rundir import RunDir
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.mornings import Mornings, Said, by_hand, mornings
from tests.support.connectors.models.scripted_model import scripted
from tests.support.connectors.sources.services import Article, Reply, Report

FOLDER = Path("ask")
BOOK = FOLDER / "book.yaml"
WEDNESDAY = "2026-02-04T13:00"
THURSDAY = "2026-02-05T13:00"


@pytest.fixture
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mornings]:
    with mornings(tmp_path, monkeypatch) as found:
        found.services.articles += [
            Article("2026-02-03T15:00:00Z", "Nvidia wins an order from a carmaker"),
            Article("2026-02-04T09:00:00Z", "Wren Capital LLC Sells 1 , 200 Shares of NVIDIA Corporation $NVDA"),
            Article("2026-02-04T10:00:00Z", "Google and Nvidia build a data center in Lisbon"),
        ]
        yield found


def test_three_tickers_get_votes_stories_positions_and_a_bill(user: Mornings) -> None:
    found = user.ask(WEDNESDAY, "NVDA", "GOOGL", "AAPL", *user.option)
    nvda, googl, aapl = found["symbols"]
    assert (len(user.model.requests), Decimal(found["bill_usd"])) == (3, user.model.bill)
    assert [(each["consensus"], each["votes"][0]["reason"]) for each in found["symbols"]] == [
        ("BUY", "The candles rise.")
    ] * 3
    assert [each["headline"][:6] for each in nvda["stories"]] == ["Google", "Nvidia", "Wren C"]
    assert [each["headline"][:6] for each in googl["stories"]] == ["Google"]
    assert nvda["price"] == next(bar.close for bar in user.bars["NVDA"] if bar.day == "2026-02-03")

    # Each wants 20 % of equity times a confidence of 0.9, and all together may have 50 %.
    assert [round(each["position"]["equity_pct"]) for each in found["symbols"]] == [17, 17, 17]
    assert aapl["position"]["binding_limit"] == "max_exposure_pct"
    assert "news" in aapl["lacks"]
    assert "no news" in user.run(WEDNESDAY, "AAPL").out


def test_the_folder_is_a_run_and_its_book_shows_the_names(user: Mornings) -> None:
    found = user.ask(WEDNESDAY, "GOOGL", *user.option)
    assert quorum("audit", FOLDER).code == 0
    why = quorum("why", found["symbols"][0]["votes"][0]["verdict"], "--run", FOLDER)
    assert (why.code, "Lisbon" in why.out, "The candles rise" in why.out) == (0, True, True)
    assert quorum("why", "./ask").code == 0
    assert (FOLDER / "report.html").is_file()

    book = load_book(BOOK)
    assert (book.instruments[0].press_names, book.analysts.when) == (("Alphabet", "Google"), "schedule")


@pytest.mark.parametrize("at", ["2026-02-02T20:30", "2026-02-04T15:00", "2026-02-04T23:00", "2026-02-07T12:00"])
def test_a_first_question_at_any_hour_gets_the_position_that_the_limits_allow(user: Mornings, at: str) -> None:
    (nvda,) = user.ask(at, "NVDA", *user.option)["symbols"]
    assert round(nvda["position"]["equity_pct"]) == 18, nvda["position"]


def test_asking_again_is_free_while_nothing_has_changed(user: Mornings) -> None:
    first = user.ask(WEDNESDAY, "NVDA", *user.option)
    log = log_sha256_of(FOLDER)
    again = user.ask("2026-02-04T14:20", "NVDA", *user.option)
    assert (again["symbols"], again["bill_usd"]) == (first["symbols"], "0")
    assert (len(user.model.requests), log_sha256_of(FOLDER)) == (1, log)
    user.ask("2026-02-04T14:25", "--again")
    assert len(user.model.requests) == 2


def test_only_what_is_added_on_the_same_day_is_paid(user: Mornings) -> None:
    user.ask(WEDNESDAY, "NVDA", *user.option)
    with scripted() as second:
        both = *user.option, "--model", f"vllm:second@{second.settings['endpoint']}"
        found = user.ask("2026-02-04T13:30", "NVDA", "AAPL", *both)
    assert (len(user.model.requests), len(second.requests)) == (2, 2)
    assert [[vote["model"] for vote in each["votes"]] for each in found["symbols"]] == [["reader", "second"]] * 2
    assert (found["records"]["reader"]["open_calls"], Decimal(found["records"]["reader"]["bill_usd"])) == (
        2,
        user.model.bill,
    )
    assert quorum("audit", FOLDER).code == 0


def test_the_next_question_has_the_last_vote_and_new_stories_first(user: Mornings) -> None:
    user.ask(WEDNESDAY, "NVDA", *user.option)
    assert "Position: none" in user.last_question
    assert re.search(r'"example.com", 3 h old\n> "Google', user.last_question)
    user.services.articles.append(Article("2026-02-04T19:00:00Z", "Nvidia names a new finance chief"))
    user.answers("HOLD")
    found = user.ask(THURSDAY)

    (fill,) = RunDir(FOLDER).events(JOURNAL, OrderFilled)
    assert float(fill.price) == pytest.approx(next(x.open for x in user.bars["NVDA"] if x.day == "2026-02-04"), 2e-4)
    assert all(each in user.last_question for each in ("Position: none", "BUY with confidence 0.90"))
    assert found["symbols"][0]["stories"][0]["headline"] == "Nvidia names a new finance chief"
    assert found["symbols"][0]["position"]["held"] == "0"  # only the simulated account has bought


def test_a_question_has_the_filing_the_valuation_and_the_next_earnings(user: Mornings) -> None:
    year = "2024-11-01", "2025-10-31"
    facts = [
        ("Revenues", *year, 50e9),
        ("NetIncomeLoss", *year, 10e9),
        ("WeightedAverageNumberOfDilutedSharesOutstanding", *year, 2e9),
    ]
    release = "<p>Exhibit 99.1</p><p>Nvidia said that it now expects revenue of $14 billion in the first quarter.</p>"
    user.services.filings += [
        Report("2025-12-10T16:30:00", "10-K", facts),
        Report("2026-01-30T16:05:00", "8-K", items="2.02", release=release),
    ]
    user.consensus = {"earningsAverage": 1.5}
    user.sector = "Technology"
    user.earnings = [date(2026, 2, 25)]
    (nvda,) = user.ask(WEDNESDAY, "NVDA", *user.option)["symbols"]

    assert (nvda["stories"][0]["source"], nvda["lacks"]) == ("SEC EDGAR", [])
    assert f"price/earnings {nvda['price'] * 2e9 / 10e9:.4g}" in user.last_question
    assert all(each in user.last_question for each in ("$14 billion", "2026-02-25", "4 days old"))


@pytest.mark.parametrize("split_day", ["2026-01-06", "2026-02-05"])
def test_a_split_after_the_last_report_withholds_the_valuation_and_is_no_loss(user: Mornings, split_day: str) -> None:
    shares = "WeightedAverageNumberOfDilutedSharesOutstanding", "2024-11-01", "2025-10-31", 2e9
    user.services.filings.append(Report("2025-12-10T16:30:00", "10-K", [shares]))
    unsplit = user.bars["NVDA"]
    user.bars["NVDA"] = [
        bar
        if bar.day < split_day
        else bar._replace(open=bar.open / 4, high=bar.high / 4, low=bar.low / 4, close=bar.close / 4)
        for bar in unsplit
    ]
    user.actions["NVDA"] = [(split_day, "split", 4)]
    user.ask(WEDNESDAY, "NVDA", *user.option)
    assert ("market value" in user.last_question) == (split_day > "2026-02-04")

    record = user.ask("2026-02-12T13:00")["records"]["reader"]
    expected = by_hand([Said(datetime.fromisoformat(WEDNESDAY), "NVDA", "BUY")], {"NVDA": unsplit}, "2026-02-12")
    assert (record["holding"], "market value" in user.last_question) == (
        pytest.approx(expected["holding"], abs=0.01),
        False,
    )


@pytest.mark.slow
def test_the_record_of_thirty_mornings_equals_a_calculation_by_hand(user: Mornings) -> None:
    random = Random(1)
    days = sorted(random.sample([date(2026, 1, 5) + timedelta(n) for n in range(45)], 30))
    said = []
    for day in days:
        at = f"{day}T{random.choice(['12:00', '13:45', '16:00'])}"  # the last is during the session
        symbols = random.sample(["NVDA", "GOOGL", "AAPL"], random.randint(1, 3))
        action = random.choice(["BUY", "BUY", "SELL", "HOLD"])
        user.answers(action)
        found = user.ask(at, *symbols, *user.option, *["--model", "trend"] * random.randint(0, 1), "--again")
        said += [Said(datetime.fromisoformat(at), symbol, action) for symbol in symbols]

    # A skipped day was never asked.
    questions = list(RunDir(FOLDER).events("verdict-requests", QuestionAsked))
    assert len(user.model.requests) == len(questions) == len(said)
    record = found["records"]["reader"]
    expected = by_hand(said, user.bars, str(days[-1]))
    expected["following"] -= float(user.model.bill)
    assert {name: record[name] for name in expected} == pytest.approx(expected, abs=0.01)
    assert record["is_too_few"]
    assert quorum("audit", FOLDER).code == 0

    # A backtest pays for answers about earlier days, which must not count.
    assert quorum("replay", BOOK, "--from", "2026-02-02", "--to", "2026-02-05", "--yes", "--set", "follow=[]").code == 0
    assert len(user.model.requests) > len(said)
    assert user.ask(at, *symbols, *user.option)["records"]["reader"] == record


def test_an_unknown_symbol_a_failing_model_and_a_source_that_is_down_stop_nothing_else(user: Mornings) -> None:
    user.services.intercept = lambda path: Reply("Please limit requests.", 429) if "gdelt" in path else None
    user.services.latest = [Article("2026-02-04T11:00:00Z", "Chip stocks rise", "Nvidia leads them.")]
    with scripted() as broken:
        broken.status = 401
        models = *user.option, "--model", f"vllm:broken@{broken.settings['endpoint']}", "--model", "finance"
        done = user.run(WEDNESDAY, "NVDA", "NVDIA", "AAPL", *models, "--json")
        found = json.loads(done.out)
        assert (done.code, len(broken.requests), len(user.model.requests)) == (1, 1, 2)
        assert [re.search("NVDIA|GDELT|broken", each)[0] for each in found["problems"]] == ["NVDIA", "GDELT", "broken"]  # type: ignore[index]
        assert found["symbols"][0]["stories"][0]["headline"] == "Chip stocks rise"

        # Once it works, only that model is asked.
        broken.status = 200
        user.ask("2026-02-04T13:10", "NVDA", "AAPL")
        assert (len(broken.requests), len(user.model.requests)) == (3, 2)


def test_a_python_voter_works_on_the_first_visit(user: Mornings) -> None:
    Path("mine.py").write_text(
        "def vote(question):\n    return {'action': 'BUY', 'confidence': 0.9, 'reasoning': 'So.'}\n"
    )
    assert user.ask(WEDNESDAY, "NVDA", "--model", "mine.py")["symbols"][0]["consensus"] == "BUY"


def test_an_answer_that_is_counted_again_in_a_retry_is_remembered_once(user: Mornings) -> None:
    user.answers("SELL", 0.77)
    with scripted() as broken:
        broken.status = 401
        user.run(WEDNESDAY, "NVDA", *user.option, "--model", f"vllm:broken@{broken.settings['endpoint']}")
        broken.status = 200
        user.ask("2026-02-04T13:20")
        user.ask(THURSDAY)
    assert user.last_question.count("SELL with confidence 0.77") == 1


def test_another_model_under_the_same_name_is_asked_again_and_starts_a_new_record(user: Mornings) -> None:
    user.ask(WEDNESDAY, "NVDA", *user.option)
    assert user.ask("2026-02-12T13:00")["records"]["reader"]["calls"] == 1
    BOOK.write_text(BOOK.read_text().replace("model_id: reader", "model_id: other"))
    record = user.ask("2026-02-12T13:10")["records"]["reader"]
    assert (len(user.model.requests), record["calls"], record["open_calls"]) == (3, 0, 1)


def test_of_a_weekends_answers_only_the_last_is_a_call(user: Mornings) -> None:
    for day, action in (("07", "SELL"), ("08", "SELL"), ("09", "BUY")):
        user.answers(action)
        user.ask(f"2026-02-{day}T13:00", "NVDA", *user.option, "--again")
    record = user.ask("2026-02-17T13:00")["records"]["reader"]
    expected = by_hand([Said(datetime.fromisoformat("2026-02-09T13:00"), "NVDA", "BUY")], user.bars, "2026-02-17")
    assert (record["calls"], record["right"]) == (1, expected["right"])


def test_a_symbol_whose_prices_fail_is_not_asked_and_catches_up_later(user: Mornings) -> None:
    user.ask(WEDNESDAY, "NVDA", "AAPL", *user.option)
    bars = user.bars.pop("NVDA")
    assert (user.run("2026-02-06T13:00").code, len(user.model.requests)) == (1, 3)
    user.bars["NVDA"] = bars
    record = user.ask("2026-02-11T13:00")["records"]["reader"]
    said = [Said(datetime.fromisoformat(WEDNESDAY), symbol, "BUY") for symbol in ("NVDA", "AAPL")]
    assert record["holding"] == pytest.approx(by_hand(said, user.bars, "2026-02-11")["holding"], abs=0.01)


def test_changes_to_the_book_are_kept_and_followed(user: Mornings) -> None:
    user.ask(WEDNESDAY, "GOOGL", *user.option)
    edited = BOOK.read_text().replace("[Google]", "[Google, Waymo]").replace("order_pct: 20.0", "order_pct: 10.0")
    BOOK.write_text(f"{edited}# my note\n")
    user.services.articles.append(Article("2026-02-05T09:00:00Z", "Waymo drives in Lisbon"))
    googl, nvda = user.ask(THURSDAY, "GOOGL", "NVDA", *user.option, "--model", "vader", "--save")["symbols"]
    assert googl["stories"][0]["headline"] == "Waymo drives in Lisbon"
    assert (load_book(BOOK).risk.order_pct, load_book(BOOK).consensus.agree) == (10, 2)
    assert (nvda["name"], BOOK.read_text().endswith("# my note\n")) == ("Nvidia", True)


def test_the_result_goes_to_the_channels_that_take_summaries(user: Mornings, monkeypatch: pytest.MonkeyPatch) -> None:
    bodies: list[str] = []

    def receive(request: HttpRequest) -> HttpResponse:
        bodies.append(str(request.body))
        return HttpResponse(200, b"{}")

    channels = "channels: {hook: {kind: webhook, url_env: QUORUM_ALERT_URL}}"
    words = "NVDA", *user.option, "--alerts", "alerts.yaml"
    with serve(receive) as url:
        monkeypatch.setenv("QUORUM_ALERT_URL", url)
        Path("alerts.yaml").write_text(f"{channels}\nroutes: [{{to: [hook]}}]")
        assert "no route takes summaries" in refusal("ask", *words)
        Path("alerts.yaml").write_text(f"{channels}\nroutes: [{{to: [hook], kinds: [summary]}}]")
        user.ask(WEDNESDAY, *words)
    assert all(each in str(bodies) for each in ("BUY 0.90", "carmaker", "No order was sent"))


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("NVDA", "--model"),
        ("--model finance", "name the stocks"),
        ("NVDA --model anthropic:claude-haiku-4-5", "ANTHROPIC_API_KEY"),
        ("NVDA --model openai:unlisted@http://127.0.0.1:1/v1", "=0.5/2"),
        ("NVDA --model finance --folder .", "choose another folder"),
        ("NVDA --model finance --hold NVDA=1,200", "NVDA=120@95.5"),
        ("NVDA --model finance --cash 25k", "plain number"),
    ],
)
def test_a_mistake_gets_one_sentence_before_any_download(user: Mornings, words: str, hint: str) -> None:
    Path("notes.txt").touch()
    assert hint in refusal("ask", *words.split())
    assert (user.services.requests, FOLDER.exists()) == ([], False)
