"""A rule sees its position and gets what it returns, at the simulated exchange. Fills are computed independently.

A full position is 100 units, and nothing costs anything. A rule's `n` is the number of its bar, from 1.
"""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import accumulate
from math import copysign
from random import Random
from textwrap import dedent
from typing import Any

import pytest

from quorum.market.frame import Frame
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.codec import decode
from quorum.schemas.events.decisions import BreakerTripped, PositionWanted, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.strategies.host.errors import StrategyAnswerError
from quorum.strategies.host.host import CodeHost
from tests.support.agents.builders import BTC, at, bar, kill, pause, resume, rules
from tests.support.agents.scene import all_of, only
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.rules import FREE, rule_book, rule_file

GRID = """
    step = round(held.fraction * 4)
    return [Want(i / 4, limit=100 - 5 * i) for i in range(5) if i != step]
"""


def replay(
    body: str,
    closes: Sequence[float],
    inputs: Sequence[Event] = (),
    decorator: str = "@rule(reenter=True)",
    **sections: Any,
) -> list[Event]:
    """Return the log of bars that move straight from close to close. It must not depend on frames or restarts."""
    code = rule_file(f"n = (bar.time - {at(0) // NS_PER_S}) / 60 + 1\n{dedent(body)}", "held=position", "", decorator)
    book = rule_book(code, venue=FREE, **{"risk": {"order_quantity": "100", "max_position_pct": 50}} | sections)
    pairs = enumerate(zip([closes[0], *closes], closes, strict=False), 1)
    frame = Frame.of_events([bar(n, b, max(a, b), min(a, b), open=a) for n, (a, b) in pairs], (BTC,))
    whole = MemoryLog()
    pieces = MemoryLog()
    list(engine_of(book, whole).run([frame], inputs))
    engine = engine_of(book, pieces)
    for _ in engine.run([frame.cut(i, i + 1) for i in range(len(frame))], inputs):
        saved = engine.checkpoint()
        engine.strategy = CodeHost(engine.desk)
        engine.restore(saved)
    assert pieces.lines == whole.lines
    events = sorted((decode(line) for lines in whole.lines.values() for line in lines), key=lambda each: each.seq)
    assert not all_of(BreakerTripped, events)
    alerts = [each for each in all_of(AlertRaised, events) if each.severity != "info"]
    assert inputs or not [*alerts, *all_of(OrderRejected, events)]
    return events


def fills(events: Sequence[Event]) -> str:
    """Return each fill as `bar:quantity@price`."""
    return " ".join(
        f"{-((at(0) - each.observed_at) // NS_PER_MIN)}:{'-' * (each.side == 'sell')}{each.quantity}@{each.price}"
        for each in all_of(OrderFilled, events)
    )


def once(answer: str, *later: str) -> str:
    """Return a rule that has these answers on its first bars, and then returns `last`."""
    return "return " + "".join(f"{each} if n == {n} else " for n, each in enumerate((answer, *later), 1)) + "last"


CASES = {
    "another fraction resizes": (
        once("0.5", "1.0", "0.25", "FLAT"),
        [100] * 5,
        "2:50@100 3:50@100 4:-75@100 5:-25@100",
    ),
    "the same one does not": ("return Want(0.5)", [100, 120, 90, 100], "2:50@100"),
    "a short grows": (once("-0.5", "-0.55"), [100] * 3, "2:-50@100 3:-5@100"),
    "a stop from the fill": (once("Want(LONG, limit=90, stop_pct=10)"), [100, 89, 80], "2:100@90 3:-100@81"),
    "a target from the fill": (once("Want(SHORT, take_profit_pct=4)"), [100, 99, 95], "2:-100@100 3:100@96"),
    "a trailing stop": (once("Want(LONG, trail_pct=10)"), [100, 110, 120, 115, 100], "2:100@100 5:-100@108"),
    "which begins at the fill": (once("Want(LONG, trail_pct=10)"), [100, 80], "2:100@100 2:-100@90"),
    "a target moves": (
        once("Want(LONG, take_profit=110)", "Want(LONG, take_profit=103)"),
        [100, 101, 104],
        "2:100@100 3:-100@103",
    ),
    "a computed one": (once("Want(LONG, take_profit=100 * 1.1)"), [100, 111], "2:100@100 2:-100@110"),
    "also away": (once("Want(LONG, take_profit=103)", "Want(LONG, take_profit=110)"), [100, 101, 104], "2:100@100"),
    "a level stays": (
        once("Want(LONG, stop=95)", "Want(LONG, take_profit=110)"),
        [100, 100, 90],
        "2:100@100 3:-100@95",
    ),
    "is removed": (once("Want(LONG, stop=95)", "Want(LONG, stop=REMOVE)"), [100, 100, 90], "2:100@100"),
    "is widened": (once("Want(LONG, stop=95)", "Want(LONG, stop=92)"), [100, 100, 90], "2:100@100 3:-100@92"),
    "is set late": (once("LONG", "Want(LONG, stop_pct=2)"), [100, 105, 90], "2:100@100 3:-100@98"),
    "and covers adds": (once("Want(0.5, stop=95)", "1.0"), [100, 100, 90], "2:50@100 3:50@100 3:-50@95 3:-50@95"),
    "re-entry": ("return Want(LONG, take_profit_pct=1)", [100, 200, 203], "2:100@100 2:-100@101 3:100@200 3:-100@202"),
    "a stop entry": (once("Want(LONG, trigger=105)"), [100, 104, 107], "3:100@105"),
    "that moves": (once("Want(LONG, trigger=105)", "Want(LONG, trigger=106)"), [100, 104, 107], "3:100@106"),
    "or is withdrawn": (once("Want(LONG, trigger=105)", "FLAT"), [100, 104, 107], ""),
    "for the other side": (once("Want(LONG, trigger=105)", "SHORT"), [100, 104, 107], "3:-100@104"),
    "a ladder that turns": (
        once("[Want(0.5, limit=90), Want(1, limit=80)]", "[Want(-0.5, limit=105), Want(-1, limit=110)]"),
        [100, 100, 111],
        "3:-50@105 3:-50@110",
    ),
    "either way": (once("[Want(LONG, trigger=105), Want(SHORT, trigger=95)]"), [100, 94, 110, 110], "2:-100@95"),
    "stop and reverse": (
        "return [Want(LONG, trigger=bar.close + 3), Want(SHORT, trigger=bar.close - 3)]",
        [100, 104, 102, 98, 99, 105],
        "2:100@103 4:-100@99 4:-100@99 6:100@102 6:100@102",
    ),
    "with its own stop": (
        once("Want(LONG, stop=80)", "Want(-0.5, trigger=95, stop=99)"),
        [100, 100, 96, 90, 110],
        "2:100@100 4:-100@95 4:-50@95 5:50@99",
    ),
    "that lapses": (
        once("Want(LONG, stop=80)", "Want(SHORT, trigger=95, bars=1)"),
        [100, 100, 96, 90, 70],
        "2:100@100 5:-100@80",
    ),
    "or is overtaken": (once("LONG", "Want(SHORT, trigger=95)", "SHORT"), [100] * 4, "2:100@100 4:-100@100 4:-100@100"),
    "beyond a trailing stop": (
        once("Want(LONG, trail_pct=5)", "Want(SHORT, trigger=80)"),
        [100, 98, 90],
        "2:100@100 3:-100@95",
    ),
    "a resting entry gets a stop": (
        once("Want(LONG, limit=98)", "Want(LONG, limit=98, stop=95)"),
        [100, 100, 90],
        "3:100@98 3:-100@95",
    ),
    "a limit stands": (once("Want(LONG, limit=98)"), [100] * 130 + [97], "131:100@98"),
    "fills on its last bar": (once("Want(LONG, limit=98, bars=2)"), [100, 100, 97, 97, 97], "3:100@98"),
    "and then lapses": (once("Want(LONG, limit=98, bars=2)"), [100, 100, 100, 97, 97], ""),
    "is renewed without a gap": ("return last or Want(LONG, limit=95 + n, bars=1)", [100, 100, 96], "3:100@97"),
    "a limit exit": (once("LONG", "Want(FLAT, limit=105)"), [100, 100, 101, 106, 106], "2:100@100 4:-100@105"),
    "lapses too": (once("LONG", "Want(FLAT, limit=105, bars=1)"), [100, 100, 101, 106], "2:100@100"),
    "or gives way": (once("LONG", "Want(FLAT, limit=105)", "FLAT"), [100, 100, 101, 106], "2:100@100 4:-100@101"),
    "safety orders": (
        "return [0.25, *(Want(x, limit=at, take_profit_pct=2) for x, at in ((0.5, 96), (1, 90)))] if n < 5 else FLAT",
        [100, 95, 89, 90, 90],
        "2:25@100 2:25@96 3:50@90",
    ),
    "move the target": (
        once("[Want(0.5, take_profit_pct=2), Want(1, limit=90, take_profit_pct=2)]"),
        [100, 89, 99],
        "2:50@100 2:50@90 3:-50@96.9 3:-50@96.9",
    ),
    "a target that an add meets first closes all": (
        "return last or [0.5, Want(1, trigger=105, take_profit=108)] if n < 4 else last",
        [100, 109, 100, 100],
        "2:50@100 2:50@105 2:-50@108 3:-50@109 4:50@100",
    ),
    "and end with it": (once("[Want(0.5, take_profit=101), Want(1, limit=90)]"), [100, 102, 80], "2:50@100 2:-50@101"),
    "a resting add follows a tighter stop": (
        once("[Want(0.5, stop=60), Want(1, limit=98)]", "[Want(0.5, stop=95), Want(1, limit=98)]"),
        [100, 100, 100, 70, 70],
        "2:50@100 4:50@98 4:-50@95 4:-50@95",
    ),
    "a stop that came later": (
        once("[Want(0.5), Want(1, limit=98)]", "[Want(0.5, stop=95), Want(1, limit=98)]"),
        [100, 100, 100, 70, 70],
        "2:50@100 4:50@98 4:-50@95 4:-50@95",
    ),
    "a wider stop": (
        once("[Want(0.5, stop=95), Want(1, limit=98)]", "[Want(0.5, stop=80), Want(1, limit=98)]"),
        [100, 100, 100, 94, 94],
        "2:50@100 4:50@98",
    ),
    "or one that trails": (
        once("[Want(0.5, trail_pct=20), Want(1, limit=98)]"),
        [100, 120, 120, 70, 70],
        "2:50@100 4:50@98 4:-50@96 4:-50@96",
    ),
    "is withdrawn while it lies beyond the stop": (
        once("[Want(0.5, stop=60), Want(1, limit=98)]", "[Want(0.5, stop=99), Want(1, limit=98)]"),
        [100, 100, 100, 70, 70],
        "2:50@100 4:-50@99",
    ),
    "and returns when it no longer does": (
        once(
            "[Want(0.5, stop=60), Want(1, limit=98)]",
            "[Want(0.5, stop=99), Want(1, limit=98)]",
            "[Want(0.5, stop=60), Want(1, limit=98)]",
        ),
        [100, 100, 100, 100, 70],
        "2:50@100 5:50@98",
    ),
    "a short's resting add follows its target": (
        once(*(f"[Want(-0.5, take_profit={x}), Want(-1, trigger=98)]" for x in (95, 80))),
        [100, 100, 100, 70, 70],
        "2:-50@100 4:-50@98 4:50@80 4:50@80",
    ),
    "scaling out": (
        once("[Want(LONG, limit=98, stop=90), Want(0.5, limit=110, stop=98), Want(FLAT, limit=120)]"),
        [100, 97, 111, 95, 125],
        "2:100@98 3:-50@110 4:-50@98",
    ),
    "one that sells out": (GRID, [100, 94, 101, 94], "2:25@95 3:-25@100 4:25@95"),
    "a grid": (GRID, [100, 89, 96, 84, 101], "2:25@95 2:25@90 3:-25@95 4:25@90 4:25@85 5:-25@90 5:-25@95 5:-25@100"),
}


@pytest.mark.parametrize(("body", "closes", "expected"), CASES.values(), ids=CASES)
def test_the_book_holds_what_the_rule_returns(body: str, closes: list[float], expected: str) -> None:
    assert fills(replay(body, closes)) == expected


def test_a_rule_sees_its_position_as_of_the_close() -> None:
    facts = "held.side, held.quantity, held.fraction, held.entry, held.adds, held.minutes, held.profit_pct, held.peak"
    facts += ", held.bars"
    events = replay(once("-0.5", "-1.0", "last", f"Want(FLAT, reason=f'{{[{facts}]}}')"), [110, 90, 80, 95])
    assert all_of(PositionWanted, events)[-1].reason.endswith("[-1.0, 100.0, 1.0, 100.0, 1.0, 3.0, 5.0, 80.0, 3.0]")


def test_thirds_of_three_contracts_are_whole_contracts() -> None:
    events = replay(once("1 / 3", "2 / 3", "1", "1 / 3"), [100] * 5, risk={"order_quantity": "3"})
    assert fills(events) == "2:1@100 3:1@100 4:1@100 5:-2@100"


def test_a_high_from_before_the_fill_is_no_peak() -> None:
    events = replay(once("Want(LONG, limit=90)", "Want(FLAT, reason=f'{held.peak}')"), [100, 89])
    assert all_of(PositionWanted, events)[-1].reason.endswith(": 90.0")


def test_a_rule_may_decline_to_enter_again() -> None:
    events = replay("return Want(LONG, take_profit_pct=1)", [100, 102, 104], decorator="@rule(reenter=False)")
    assert fills(events) == "2:100@100 2:-100@101"


@pytest.mark.parametrize(("closes", "expected"), [([100, 100, 97], "3:100@98"), ([100, 100, 100, 97], "")])
def test_the_book_can_give_all_entries_a_lifetime(closes: list[float], expected: str) -> None:
    assert fills(replay(once("Want(LONG, limit=98)"), closes, strategy={"limit_expiry_s": 120})) == expected


def test_the_books_trailing_stop_takes_over_from_the_rules() -> None:
    events = replay(
        once("Want(LONG, stop=95)", "last", "Want(LONG, stop=96)"), [100, 120, 120, 100], exits={"trail_pct": 5}
    )
    assert fills(events) == "2:100@100 4:-100@114"


@pytest.mark.parametrize(
    ("risk", "inputs", "why"),
    [
        ({}, [pause(5.5)], "paused"),
        ({"min_reward_to_risk": 2}, [], "min_reward_to_risk"),
        ({"sizing": "risk_per_trade", "risk_per_trade_pct": 0.1}, [], "risk_per_trade_pct"),
    ],
)
@pytest.mark.parametrize("wider", ["92", "REMOVE"])
def test_a_wider_stop_must_pass_risk(risk: dict[str, Any], inputs: list[Event], why: str, wider: str) -> None:
    body = once("0", "0", "0", "Want(LONG, stop=95, take_profit=110)", "last", f"Want(LONG, stop={wider})")
    events = replay(body, [101, 100, 101, 100, 100, 100, 90], inputs, risk=risk)
    refusal = only(TradeRejected, events)
    assert (refusal.limit or refusal.reason, all_of(OrderFilled, events)[-1].price) == (why, Decimal(95))


def test_a_ladder_stays_within_the_limits_at_the_prices_of_its_rungs() -> None:
    body = once("[Want(0.5, trigger=110), Want(1, trigger=125)]")
    events = replay(body, [100, 130], risk={"order_quantity": "100", "max_position_pct": 10})
    assert fills(events) == "2:50@110 2:30@125"


def test_a_pause_cancels_the_entries_of_a_ladder_and_leaves_its_exits() -> None:
    body = once("0.5", "[Want(1, limit=90), Want(0.25, limit=110)]")
    events = replay(body, [100, 100, 100, 85, 111, 100, 89], [pause(2.5), resume(5.5)])
    assert fills(events) == "2:50@100 5:-25@110 7:75@90"


def test_the_kill_switch_leaves_nothing_of_a_ladder() -> None:
    body = once("0.5", "[Want(1, limit=90), Want(0.25, limit=110)]")
    # The half that the limit exit could still sell follows when its cancel is answered.
    assert fills(replay(body, [100, 100, 100, 100, 85, 120], [kill(2.5)])) == "2:50@100 4:-25@100 4:-25@100"


def test_endless_resizing_does_not_pile_up_stops() -> None:
    events = replay("return Want(0.5 if n % 2 else 1.0, stop=90)", [100] * 40)
    stops = [each for each in all_of(OrderRequested, events) if each.role == "stop"]
    assert (len(stops), len(all_of(CancelRequested, events))) == (21, 19)


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ("Want(LONG, bars=2)", "only beside a `limit`"),
        ("Want(LONG, stop=90, stop_pct=5)", "both as a price and in percent"),
        ("Want(SHORT, take_profit_pct=100)", "take_profit_pct of 100"),
        ("Want(LONG, trail_pct=math.nan)", "as its trail_pct"),
        ("Want(FLAT, trigger=90)", "set a `stop`"),
        ("[0.5, 1]", "two positions"),
        ("[FLAT, Want(FLAT, limit=110)]", "FLAT both"),
        ("[Want(LONG, limit=90), Want(SHORT, limit=110)]", "both sides"),
        ("[Want(0.25, limit=95), Want(0.25, limit=90)]", "one position twice"),
        ("[Want(i / 99, limit=99 - i) for i in range(60)]", "60 orders"),
    ],
)
def test_an_answer_that_makes_no_sense_is_named(answer: str, words: str) -> None:
    with pytest.raises(StrategyAnswerError, match=words):
        replay(once(answer), [100, 100])


def random_rule(seed: int) -> tuple[list[int], list[dict[str, float] | None]]:
    """Return closes, and the terms of a long Want or None for each. No close equals a level, and no two levels do."""
    random = Random(seed)
    closes = [*accumulate((random.randint(-6, 6) for _ in range(30)), initial=200)]
    answers: list[dict[str, float] | None] = []
    for n, close in enumerate(closes):
        want = {"position": random.choice((0, 0.25, 0.5, 0.75, 1))}
        near = random.randint(0, 4) + (n + 1) / 100
        if want["position"] and random.random() < 0.3:
            want |= {"trigger": round(close + near, 2)}
        elif random.random() < 0.5:
            want |= {"limit": round(close + random.choice((-near, near)), 2)}
        if len(want) > 1 and random.random() < 0.5:
            want["bars"] = random.randint(1, 3)
        answers.append(want if random.random() < 0.6 else None)
    return closes, answers


def by_hand(closes: list[int], answers: list[dict[str, float] | None]) -> str:
    """Return the fills of a trader who keeps one order, and looks at it after every bar."""
    held = 0.0
    order = dict[str, float]()
    found = []
    for n, (answer, first, close) in enumerate(zip(answers, closes, closes[1:], strict=False), 2):
        order = dict(answer or order)
        change = order.get("position", held) - held
        side = copysign(1, change)
        price = float(first)
        if "trigger" in order:
            price = order["trigger"] if change > 0 and close > order["trigger"] else 0.0
        elif "limit" in order and side * (first - order["limit"]) > 0:
            price = order["limit"] if side * (close - order["limit"]) < 0 else 0.0
        if change and price:
            held += change
            found.append(f"{n}:{100 * change:g}@{price:g}")
        order = {} if order.get("bars") == 1 else order | {"bars": order.get("bars", 0) - 1}
    return " ".join(found)


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(60))
def test_random_answers_fill_as_they_would_by_hand(seed: int) -> None:
    closes, answers = random_rule(seed)
    wants = [
        f"Want({', '.join(f'{name}={value}' for name, value in each.items())})" if each else "last" for each in answers
    ]
    assert fills(replay(once(*wants), closes)) == by_hand(closes, answers)


def random_ladders(random: Random, closes: list[int]) -> Iterator[list[dict[str, float]]]:
    """Yield the terms of up to three long Wants for each bar. Often they repeat the last orders with other levels."""
    orders: list[dict[str, float]] = []
    for close in closes:
        if not orders or random.random() < 0.4:
            orders = [{"position": each} for each in random.sample((0.25, 0.5, 0.75, 1), random.choice((1, 1, 2, 3)))]
            for order in orders[random.random() < 0.4 :]:
                order[random.choice(("limit", "limit", "trigger"))] = close + random.randint(-4, 2) + 0.3
        levels = (
            ("stop", close - random.randint(4, 8) - 0.5, 0.5),
            ("take_profit", close + 7, 0.2),
            ("trail_pct", 4, 0.1),
        )
        wants = [each | {name: value for name, value, chance in levels if random.random() < chance} for each in orders]
        yield wants if random.random() < 0.7 else []


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(25))
def test_no_position_outlasts_the_stop_that_its_rule_has_returned(seed: int) -> None:
    """A stop is certain if its Want needs no price, or is the only entry. Any other Want may have widened it."""
    random = Random(seed)
    closes = [close - n for n, close in enumerate(random_rule(seed)[0])]
    answers = [*random_ladders(random, closes)]
    texts = [", ".join(f"Want({', '.join(f'{k}={v}' for k, v in w.items())})" for w in each) for each in answers]
    body = once(*(f"[{each}]" if each else "last" for each in texts))
    filled = all_of(OrderFilled, replay(body, closes, [resume(0)]))  # with an input, an exit may come too late
    held = Decimal(0)
    stop = 0.0
    for n, (wants, close) in enumerate(zip(answers, closes[1:], strict=False), 1):
        if (
            wants
            and "stop" in wants[0]
            and (wants[0].keys().isdisjoint(("limit", "trigger")) if held else not wants[1:])
        ):
            stop = wants[0]["stop"]
        elif wants and not held:
            stop = 0.0
        stop = min([stop, *(each["stop"] for each in wants if "stop" in each)])
        for fill in (each for each in filled if at(n) < each.observed_at <= at(n + 1)):
            held += fill.quantity if fill.side == "buy" else -fill.quantity
            stop = stop if held else 0.0
        assert not held or close > stop, f"bar {n + 1}"


SEEING = """
    if held.side and held.profit_pct < -2 and held.adds < 1:
        return Want(LONG, limit=bar.close - 1, bars=2, take_profit_pct=2)
    if held.minutes > 6:
        return Want(FLAT, limit=held.peak, take_profit=REMOVE)
    if held.side:
        return last if n % 2 else Want(held.fraction, stop=held.peak - 12)
    return Want(0.5, trigger=bar.high + 1, trail_pct=9, take_profit_pct=4, bars=3) if n % 3 else None
"""


@pytest.mark.parametrize("seed", range(4))
def test_the_future_changes_nothing_that_a_rule_with_a_position_has_done(seed: int) -> None:
    closes = random_rule(seed)[0]
    futures = closes[20:], closes[:0], [each - 9 for each in closes[20:]]
    first, *others = ([e for e in replay(SEEING, closes[:20] + each) if e.observed_at <= at(20)] for each in futures)
    assert all_of(OrderFilled, first)
    assert all(sorted(map(repr, each)) == sorted(map(repr, first)) for each in others)


BY_RISK = {"sizing": "risk_per_trade", "risk_per_trade_pct": 1, "order_pct": 50}


@pytest.mark.parametrize(
    ("answer", "risk", "quantities"),
    [
        ("Want(SHORT, trigger=80)", {}, [125]),
        ("[Want(LONG, trigger=200), Want(SHORT, trigger=80)]", {}, [50, 125]),
        ("[Want(0.5, trigger=200), Want(1, trigger=125)]", {}, [25, 40]),
        ("[Want(LONG, trigger=125, stop=115), Want(SHORT, trigger=80, stop=90)]", BY_RISK, [100, 100]),
    ],
)
def test_a_stop_entry_is_sized_at_its_own_trigger(answer: str, risk: dict[str, Any], quantities: list[int]) -> None:
    events = replay(f"return {answer} if n == 20 else last", [101, 100] * 11, risk={"max_position_pct": 90, **risk})
    entries = [float(each.quantity) for each in all_of(OrderRequested, events) if each.role == "entry"]
    assert entries == pytest.approx(quantities, abs=0.01)


@pytest.mark.parametrize(
    ("price", "inputs", "added"), [(125, [], 50), (80, [], 50), (100, [rules(2.5, order_pct=4.0)], 20)]
)
def test_a_replaced_add_keeps_its_size_until_the_limits_change(price: int, inputs: list[Event], added: int) -> None:
    body = once(*(f"[Want(0.5, stop={stop}), Want(1, limit=78)]" for stop in (60, 60, 65, 70)))
    events = replay(body, [100, 100, price, price, price, 77], inputs, risk={"order_pct": 10})
    assert len([each for each in all_of(OrderRequested, events) if each.limit_price]) == 3 + len(inputs)
    assert fills(events) == f"2:50@100 6:{added}@78"


def test_a_stop_that_waits_for_an_add_is_pointed_out_once() -> None:
    events = replay("return [0.5, Want(1, limit=90 - n, stop=70)]", [100] * 5)
    assert only(AlertRaised, events).code == "stop_awaits_fill"
