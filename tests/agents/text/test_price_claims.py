"""Which sentences claim a move of the instrument's own price, and what a daily book can say about them."""

from datetime import datetime

import pytest

from quorum.agents.ingestion.text_window import count_and_mean_sentiment
from quorum.agents.text.price_claims import find_price_claim
from quorum.archive.calendars import with_calendars
from quorum.reports.measures.caveats.voters import of_held_texts
from quorum.reports.measures.decisions import TextRecord
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.control import TextAccepted
from quorum.schemas.events.decisions import NewsFlagged, NewsVetted
from quorum.schemas.events.verdicts import TextPart, VerdictRequested
from tests.support.agents.builders import at, bar, clock, make_book, make_input, news
from tests.support.agents.scene import Scene, all_of, only

ACME = "ACM@file"
HOAX = "Acme shares plunge 20%"


@pytest.mark.parametrize(
    ("text", "side", "size_pct"),
    [
        (HOAX, -1, 20),
        ("BREAKING: $ACM crashes 12.5 percent", -1, 12.5),
        ("Acme's stock soars after its best quarter since 2019", 1, 0),
        ("Why Acme (NYSE:ACM) Stock Is Plummeting Today", -1, 0),
        ("A bad day. Shares of Acme Corp. tumbled more than 9% today", -1, 9),
        ("Acme surges on a takeover bid", 1, 0),
        ("\u0410cme shares cr\u200bash", -1, 0),
    ],
)
def test_finds_the_direction_and_size_of_a_claim(text: str, side: int, size_pct: float) -> None:
    claim = find_price_claim(text, ACME, "Acme Corp", is_company=True)
    assert claim
    assert (claim.side, claim.size_pct) == (side, size_pct)


@pytest.mark.parametrize(
    "text",
    [
        "Acme quarterly revenue surges 40 percent",
        "Acme merger talks collapse",
        "Acme crashes after takeoff",
        "Acme surges production",
        "Demand for Acme shares surges",
        "Acme wins a contract, Initech shares plunge",
        "Acme shares could crash 30%",
        "Acme stock is not crashing",
        "What to do if prices rise but Acme stock plunges",
        "Acme stock crashing?",
        "The Acme stock crash, explained",
        "Acme shares plunged 40% in 2022",
        "Last year, Acme stock soared",
        "Acme stock has plunged 30% from its high",
        "Acme shares plunge 9% premarket",
        "A history. Acme shares soared after the listing",
    ],
)
def test_other_subjects_times_and_moods_claim_nothing(text: str) -> None:
    assert find_price_claim(text, ACME, "Acme Corp", is_company=True) is None


def april(day: int, time: str) -> float:
    """Return a time of 2024 in New York, in the builders' minutes."""
    return datetime.fromisoformat(f"2024-04-{day}T{time}-04:00").timestamp() / 60 - at(0) / NS_PER_MIN


def daily() -> Scene:
    """Return a daily book whose stock has been flat until the close of Tuesday, 16 April."""
    stock = {"id": ACME, "name": "Acme Corp", "calendar": "XNYS"}
    scene = Scene(
        make_book(
            **with_calendars({"instruments": [stock]}),
            models=1,
            features={"bar_s": 86400},
            text={"window_min": 2880},
            analysts={"every_min": 1440, "on_news": False},
        )
    )
    for day in (12, 15, 16):
        close(scene, day, 50.0)
    return scene


def close(scene: Scene, day: int, price: float, low: float | None = None) -> None:
    scene.send(bar(april(day, "16:00"), price, low=low, key=ACME, interval_s=86400))


def shown_on_thursday(scene: Scene) -> list[str]:
    scene.send(clock(april(18, "09:15")))
    return [part.text for part in all_of(VerdictRequested, scene.emitted)[-1].prompt if isinstance(part, TextPart)]


def claimed_on_wednesday() -> Scene:
    scene = daily()
    scene.send(clock(april(17, "09:15")))
    only(NewsVetted, scene.send(news(april(17, "11:00"), HOAX, key=ACME)))
    scene.restart()
    return scene


@pytest.mark.parametrize(("price", "low"), [(41.0, 41.0), (50.0, 41.0)])
def test_a_claim_that_its_session_bears_out_is_never_held(price: float, low: float) -> None:
    scene = claimed_on_wednesday()
    close(scene, 17, price, low)
    assert shown_on_thursday(scene) == [HOAX]
    assert not all_of(NewsFlagged, scene.emitted)


@pytest.mark.parametrize(("price", "fall_pct"), [(49.0, 2.0), (60.0, 0.0)])
def test_a_claim_that_its_session_refutes_is_withdrawn_before_the_next_question(price: float, fall_pct: float) -> None:
    scene = claimed_on_wednesday()
    close(scene, 17, price)
    assert shown_on_thursday(scene) == []
    flagged = only(NewsFlagged, scene.emitted)
    assert (flagged.was_vetted, round(flagged.move_pct, 6), count_and_mean_sentiment(scene.desk, ACME)) == (
        True,
        fall_pct,
        (0, 0.0),
    )
    scene.send(make_input(TextAccepted, april(18, "09:20"), "book", operator="ann", text=flagged.cause))
    assert count_and_mean_sentiment(scene.desk, ACME) == (1, -1.0)


@pytest.mark.parametrize(("day", "time"), [(16, "16:01"), (17, "08:00")])
def test_no_bar_can_refute_a_claim_made_while_the_market_is_closed(day: int, time: str) -> None:
    scene = daily()
    only(NewsVetted, scene.send(news(april(day, time), HOAX, key=ACME)))
    close(scene, 17, 50.0)
    scene.send(clock(april(18, "09:15")))
    assert not all_of(NewsFlagged, scene.emitted)


def test_the_result_says_how_many_texts_were_held() -> None:
    assert not list(of_held_texts(TextRecord(vetted=9, discarded={"duplicate": 1})))
    [line] = map(str, of_held_texts(TextRecord(vetted=9, flagged={"injection": 2})))
    assert line.startswith("2 texts were held back from the voters (2 for instructing a model), and 9 passed")
