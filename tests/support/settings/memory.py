"""The cases of the sections in which a book learns from its closed trades."""

from msgspec.structs import replace

from quorum.schemas.codec import encode
from tests.support.agents import lessons
from tests.support.agents.builders import bar
from tests.support.settings.harness import VOTERS, Case

BUSY = {"features": {"ema_fast": 2, "ema_slow": 3}}
"""Closes dozens of trades in five hours."""
REMEMBERS = BUSY | {"rag": {"min_similar_trades": 1}}
ADVISED = {"models": VOTERS["models"], "strategy.mode": "advisory"}
LEARNS = {"lessons.learn": True}
QUICK = {"lessons.min_trades": 10}


def reviewed(book):
    """Return what a book does on two more days, after a month in which it has lost every morning."""
    scene = lessons.restored(replace(lessons.book_of(), lessons=book.lessons), lessons.month())
    lessons.round_trip(scene, 30 * lessons.DAY + 60, 101.0)
    minutes = [30 * lessons.DAY + 60 * hour for hour in (9, 25, 33)]
    return [encode(event) for minute in minutes for event in scene.send(bar(minute, 100.0))]


CASES = {
    "rag.min_similar_trades": Case(5, scene=BUSY | {"rag": {}}),
    "rag.first_trades": Case(0, {"rag.min_weighted_win_rate": 0.5}, REMEMBERS | {"rag.min_weighted_win_rate": 0}),
    "rag.min_weighted_win_rate": Case(0.1, scene=REMEMBERS),
    "rag.max_similar_trades": Case(1, scene=REMEMBERS | {"rag.min_weighted_win_rate": 0}),
    "rag.min_similarity": Case(0.99, scene=REMEMBERS),
    "rag.half_life_days": Case(0.001, scene=REMEMBERS | {"rag.min_weighted_win_rate": 0}),
    "rag.max_age_days": Case(0.01, scene=REMEMBERS),
    "rag.max_trades": Case(1, scene=REMEMBERS | {"rag.min_weighted_win_rate": 0}),
    "rag.show_to_models": Case(True, {"analysts.models": ["vader", "trend"]}, REMEMBERS | ADVISED),
    "lessons.learn": Case(True, scene=QUICK, observe=reviewed),
    "lessons.every_hours": Case(1, LEARNS, QUICK, reviewed),
    "lessons.trust": Case(True, LEARNS, QUICK, reviewed),
    "lessons.ttl_days": Case(1, LEARNS, QUICK, reviewed),
    # `quorum control learn` reads these three in any book.
    "lessons.min_trades": Case(10, scene=LEARNS, observe=reviewed),
    "lessons.window_trades": Case(60, scene=LEARNS | QUICK, observe=reviewed),
    "lessons.max_p_value": Case(0.0, scene=LEARNS | QUICK, observe=reviewed),
    "lessons.avoid": Case([["side=long"]]),
}
