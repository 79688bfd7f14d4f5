"""Builds the Gymnasium environments from the arguments of `gymnasium.make` and `make_vec`."""

from __future__ import annotations

from datetime import date
from typing import Any

from quorum.research.backtest import sources_of
from quorum.research.books import BookLike, Location, changed_settings
from quorum.research.gym.env import Task, TradingEnv, TradingVectorEnv
from quorum.research.gym.episode import POLICY
from quorum.research.gym.market import Market
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import BookError
from quorum.storage.book.files import build_book
from quorum.strategies.model.predictor import LATENCY_NS

_OF_VOTES = ("models", "analysts", "consensus", "budget")


def make(**arguments: Any) -> TradingEnv:
    """Return one environment. The arguments are those of `task_of`."""
    return TradingEnv(task_of(**arguments))


def make_vec(num_envs: int, **arguments: Any) -> TradingVectorEnv:
    """Return environments that share one copy of the market."""
    if num_envs < 1:
        raise BookError(f"num_envs cannot be {num_envs}; use 1 or more")
    return TradingVectorEnv(task_of(**arguments), num_envs)


def task_of(
    book: BookLike | None = None,
    *,
    continuous: bool = False,
    episode_steps: int | None = None,
    decision_ms: int = LATENCY_NS // NS_PER_MS,
    archive: Location | None = None,
    start: str | date | None = None,
    end: str | date | None = None,
    render_mode: str | None = None,
    **changes: object,
) -> Task:
    """Read a book and its archive, and put a policy in the place of its rule and its voters. Raises QuorumError.

    `episode_steps` is the length of episodes that start at random; by default, an episode is the whole period.
    `decision_ms` is the time from a candle to its action. The other arguments are those of `quorum.replay`.
    """
    if book is None:
        raise BookError('the environment needs a book, as in gymnasium.make("quorum/Trading-v0", book="btc.yaml")')
    if render_mode is not None:  # Stable-Baselines3 asks for one, and tries again without it on a TypeError
        raise TypeError("the environment draws nothing; leave render_mode out")
    if decision_ms < 0:
        raise BookError(f"decision_ms cannot be {decision_ms}; use 0 or more")
    data, path = changed_settings(book, "none", None, changes)
    policy: dict[str, object] = {"strategy.rule": POLICY, "strategy.mode": "advisory"}
    if continuous:
        policy["exits.follow_rule"] = True
    built = build_book(with_values({name: data[name] for name in data if name not in _OF_VOTES}, policy), path)
    market = Market(built, sources_of(built, path, archive, start, end, None, None))
    if episode_steps is not None and not 1 <= episode_steps <= market.steps:
        raise BookError(f"episode_steps cannot be {episode_steps}; this period allows 1 to {market.steps:,}")
    return Task(built, market, continuous, episode_steps or market.steps, decision_ms)
