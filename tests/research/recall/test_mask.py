"""Masked prompts hide instrument, time and price level, and stops come back as true prices."""

import json
import re
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.connectors.models.mask import as_shown, scaled_back
from quorum.connectors.models.own.process import ProcessVoter
from quorum.connectors.models.prompts import render
from quorum.connectors.voters.protocol import Opinion
from quorum.reports.dataset import read_examples
from quorum.research.recall.question_variants import close_of
from quorum.runs.rundir import RunDir
from quorum.schemas.events.trades import Neighbour
from quorum.schemas.events.verdicts import (
    InstructionPart,
    PricePart,
    QuestionAsked,
    TextPart,
    VerdictGiven,
    VerdictRequested,
    requests_of,
)
from quorum.streams.workers.gateway.answer_cache import AnswerCache
from tests.support.cli.commands import quorum
from tests.support.connectors.models.own import PATIENCE_S, book_with
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.replay.archives import BTC, archive, bar
from tests.support.replay.cassettes import book, replay
from tests.support.schemas.samples import full

SELL = Opinion(action="SELL", confidence=1.0, reasoning="")


def question(
    text: str = "Bitcoin is up", close: float = 8000.0, instrument: str = "BTC/USD@bitfinex"
) -> VerdictRequested:
    request = full(QuestionAsked).requests()[0]
    _, price, _, quoted, *_ = request.prompt
    assert isinstance(price, PricePart)
    trade = Neighbour(
        number=1, instrument=instrument, closed_at=price.observed_at, return_pct=1, similarity=1, weight=1
    )
    prompt = (
        InstructionPart(text="Vote.", mask=True, mask_names=("El Salvador",)),
        replace(
            price,
            instrument=instrument,
            close=close,
            ema_fast=close,
            ema_slow=close / 2,
            atr=close / 64,
            similar_longs=(trade,),
        ),
        replace(quoted, text=text),
    )
    return replace(request, book="voters", model="one", instrument=instrument, prompt=prompt)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("Bitcoin tops $8,400, up 5.2% in 24 hours", "ASSET tops $105, up 5.2% in 24 hours"),
        ("$btc #BitcoinPrice XBTUSD NewsBTC to 10k", "$ASSET #ASSET ASSET ASSET to 125"),
        ("ethereum at $510 on bitfinex, cap $50 billion", "NAME at NUMBER on NAME, cap NUMBER"),
        ("on Monday, April 16th, 2018 or 2018-04-16 at 14:30", "on DATE, DATE, DATE or DATE at DATE"),
        ("it may fall, says @joe https://t.co/2018 #hodl", "it may fall, says NAME URL NAME"),
        ("el salvador buys after talks with Elon Musk", "NAME buys after talks with NAME NAME"),
        ("SEC Rejects Winklevoss Fund", "SEC Rejects Winklevoss Fund"),
        pytest.param("9" * 400, "NUMBER", id="infinite"),
    ],
)
def test_the_wording_of_masked_texts_stays_as_it_was_recorded(text: str, shown: str) -> None:
    part = as_shown(question(text)).prompt[-1]
    assert isinstance(part, TextPart)
    assert part.text == shown


def test_questions_that_differ_in_name_and_level_read_the_same_but_share_no_live_answer() -> None:
    one = question()
    other = question("Ether is up", 512.5, "ETH/EUR@kraken")
    assert render(one) == render(other)
    cache = AnswerCache([book(None)])
    assert cache.key(one) == cache.key(question()) != cache.key(other)


@pytest.mark.parametrize("close", [1.234e-9, 0.1, 19783.21, 4e11])
def test_scaled_levels_stay_on_their_side_of_the_price(close: float) -> None:
    back = scaled_back(replace(SELL, stop_price=100.0, target_price=50.0), question(close=close))
    assert (back.stop_price, back.target_price) == (close, close / 2)


@pytest.mark.parametrize(("stop", "close"), [(8100.0, 8000.0), (0.51, 0.5), (150.0, 1e12)])
def test_a_level_off_the_masked_scale_is_dropped(stop: float, close: float) -> None:
    back = scaled_back(replace(SELL, stop_price=stop, target_price=50.0), question(close=close))
    assert (back.action, back.stop_price, back.target_price) == ("SELL", None, close / 2)


@pytest.mark.slow
def test_a_python_voter_sees_nothing_true() -> None:
    source = (
        "def vote(q): return dict(action='SELL', confidence=1, reasoning=repr(q), stop_price=51 * len(q.texts[0].text))"
    )
    with closing(ProcessVoter(book_with(source).models["m"], "", lambda _: True)) as voter:
        said, far = (voter.answer(question(text), PATIENCE_S).said for text in ("up", "far up"))
    assert isinstance(said, Opinion)
    assert said.stop_price == 8160.0
    assert not re.search(r"BTC|bitfinex|=8000|=170000|169999|satoshi|tweet|1440", said.reasoning)
    assert isinstance(far, Opinion)
    assert far.stop_price is None


@pytest.mark.slow
def test_a_masked_run_trades_on_true_stops_replays_for_free_and_passes_its_audit(tmp_path: Path) -> None:
    archive(tmp_path / "archive", bars=[bar(BTC, k, 8000.0 + k, open=8000.0 + k, low=7999.0 + k) for k in range(70)])
    seen = []

    def answer(prompt: str) -> str:
        seen.append(prompt)
        return json.dumps({"action": "BUY", "confidence": 1, "reasoning": "", "stop_price": 99.0, "target_price": 8100})

    with stub_model() as stub:
        stub.answer = answer
        plain = book(stub)
        rules = replace(
            plain,
            analysts=replace(plain.analysts, models=("one", "two"), mask=True),
            strategy=replace(plain.strategy, stop_atr=None),
        )
        replay(rules, tmp_path, "first")
    assert not re.search(
        r"BTC|(?<![\d.])80\d\d", "".join(re.findall(r"Instrument: .*?News and", "".join(seen))) or "BTC"
    )
    run = RunDir(tmp_path / "first")
    closes = {each.id: close_of(each) for each in requests_of(run.events("verdict-requests", QuestionAsked)).values()}
    verdicts = list(run.events("journal", VerdictGiven))
    assert [each.stop_price for each in verdicts] == [closes[each.request_id] * 99 / 100 for each in verdicts]
    orders = (run.root / "log" / "orders.jsonl").read_text()
    assert re.search(r'"trigger_price":"?79\d\d', orders)
    assert {each.verdict.stop_price for each in read_examples([run.root])} == {99.0}
    assert quorum("why", verdicts[0].id, "--run", run.root, "--cassette", tmp_path / "cassette").code == 0
    replay(rules, tmp_path, "second")
    replay(rules, tmp_path, "third", cassette=None, verdicts=run.root, log="decisions")
    for name in ("first", "second", "third"):
        assert (tmp_path / name / "log" / "orders.jsonl").read_text() == orders
    assert quorum("audit", run.root).code == quorum("audit", tmp_path / "second").code == 0
