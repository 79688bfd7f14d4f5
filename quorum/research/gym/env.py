"""Episodes behind Gymnasium's interface, built from the arguments of `gymnasium.make` and `make_vec`."""

from __future__ import annotations

from datetime import date
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from gymnasium import Env, spaces
from gymnasium.error import InvalidAction, ResetNeeded
from gymnasium.vector import SyncVectorEnv

from quorum.research.backtest import sources_of
from quorum.research.books import BookLike, Location, changed_settings, without_votes
from quorum.research.gym.episode import Episode, Info, Market, Observation, Step, observation_space
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.storage.book.files import build_book

POSITIONS = {0: -1.0, 1: 0.0, 2: 1.0}
"""What each discrete action asks for: short, flat, long."""


class Task(NamedTuple):
    """What all episodes of an environment have in common."""

    book: Book
    market: Market
    continuous: bool
    episode_steps: int
    decision_ms: int

    def position(self, action: object) -> float:
        """Return the position that an action asks for. Raises InvalidAction if it is outside the space."""
        values = np.asarray(action, np.float64)
        value: float = values.item() if values.size == 1 else np.nan
        if self.continuous:
            if not -1.0 <= value <= 1.0:
                raise InvalidAction(f"an action is one number from -1 to 1, not {action}; see wrappers.ClipAction")
            return value
        if value not in POSITIONS:
            raise InvalidAction(f"an action is 0 (short), 1 (flat) or 2 (long), not {action}")
        return POSITIONS[int(value)]


class TradingEnv(Env[Observation, Any]):
    """An action is the position that the policy wants, and the reward is the change in the book's equity."""

    def __init__(self, task: Task) -> None:
        """Declare the spaces."""
        self.task = task
        self.observation_space = observation_space(task.book)
        self.action_space = spaces.Box(-1.0, 1.0, (1,)) if task.continuous else spaces.Discrete(len(POSITIONS))
        self._episode: Episode | None = None

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, Info]:
        """Start with the book's cash, at a random candle if episodes are shorter than the market."""
        super().reset(seed=seed, options=options)
        book, market, _, steps, decision_ms = self.task
        first = int(self.np_random.integers(market.steps - steps + 1))
        episode = self._episode = Episode(book, market, first, first + steps, decision_ms * NS_PER_MS)
        return episode.observe(), episode.info(episode.now)

    def step(self, action: object) -> Step:
        """Act, and advance by one candle."""
        if self._episode is None or self._episode.is_over:
            raise ResetNeeded("no episode is running; call reset()")
        return self._episode.step(self.task.position(action))


def make(**arguments: Any) -> TradingEnv:
    """Return one environment. The arguments are those of `task_of`."""
    return TradingEnv(task_of(**arguments))


def make_vec(num_envs: int, **arguments: Any) -> SyncVectorEnv:
    """Return environments that share one copy of the market."""
    if num_envs < 1:
        raise BookError(f"num_envs cannot be {num_envs}; use 1 or more")
    return SyncVectorEnv([partial(TradingEnv, task_of(**arguments))] * num_envs)


def task_of(
    book: BookLike | None = None,
    *,
    continuous: bool = False,
    episode_steps: int | None = None,
    decision_ms: int = 0,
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
    data, path = changed_settings(book, None, None, changes, archive)
    built = build_book(without_votes(data, "external"), path)
    market = Market(built, sources_of(built, path, archive, start, end, None, None))
    if episode_steps is not None and not 1 <= episode_steps <= market.steps:
        raise BookError(f"episode_steps cannot be {episode_steps}; this period allows 1 to {market.steps:,}")
    return Task(built, market, continuous, episode_steps or market.steps, decision_ms)
