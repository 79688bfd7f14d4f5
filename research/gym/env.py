"""Episodes behind Gymnasium's two interfaces."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from gymnasium import Env, spaces
from gymnasium.error import InvalidAction, ResetNeeded
from gymnasium.vector import AutoresetMode, VectorEnv
from gymnasium.vector.utils import batch_space

from quorum.research.gym.episode import Episode, Info, Step
from quorum.research.gym.market import Market
from quorum.research.gym.observation import Observation, observation_space
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book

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


class TradingVectorEnv(VectorEnv[Observation, Any, Any]):
    """Many books on one copy of the market. An episode that has ended starts again at the next step."""

    def __init__(self, task: Task, num_envs: int) -> None:
        """Declare the spaces."""
        self.metadata = {"autoreset_mode": AutoresetMode.NEXT_STEP}
        self.task, self.num_envs = task, num_envs
        self._envs = [TradingEnv(task) for _ in range(num_envs)]
        self._is_over = np.zeros(num_envs, np.bool_)
        self.single_observation_space = self._envs[0].observation_space
        self.single_action_space = self._envs[0].action_space
        self.observation_space = batch_space(self.single_observation_space, num_envs)
        self.action_space = batch_space(self.single_action_space, num_envs)

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, Info]:
        """Start all episodes, the i-th with `seed + i`."""
        if options:
            raise ValueError('reset takes no options; for a reset_mask, use vectorization_mode="sync"')
        super().reset(seed=seed)
        started = [env.reset(seed=None if seed is None else seed + i) for i, env in enumerate(self._envs)]
        self._is_over[:] = False
        observations, infos = zip(*started, strict=True)
        return _stacked(observations), _columns(infos)

    def step(self, actions: Sequence[object]) -> tuple[Observation, Any, Any, Any, Info]:
        """Advance each book by one candle."""
        if len(actions) != self.num_envs:
            raise InvalidAction(f"{self.num_envs} environments need one action each, not {len(actions)}")
        steps = [
            _restarted(env) if is_over else env.step(action)
            for env, action, is_over in zip(self._envs, actions, self._is_over, strict=True)
        ]
        observations, rewards, terminated, truncated, infos = zip(*steps, strict=True)
        self._is_over[:] = np.logical_or(terminated, truncated)
        return _stacked(observations), np.array(rewards), np.array(terminated), np.array(truncated), _columns(infos)


def _restarted(env: TradingEnv) -> Step:
    observation, info = env.reset()
    return observation, 0.0, False, False, info


def _stacked(observations: Sequence[Observation]) -> Observation:
    parts = {name: tuple(each[name] for each in observations) for name in observations[0]}
    return {name: part if name == "news" else np.array(part) for name, part in parts.items()}


def _columns(infos: Sequence[Info]) -> Info:
    """Return a column for each name, and under `_name` the mask that Gymnasium's wrappers expect."""
    columns: Info = {}
    for name, value in infos[0].items():
        columns[name] = np.array([info[name] for info in infos], object if isinstance(value, str) else None)
        columns[f"_{name}"] = np.ones(len(infos), np.bool_)
    return columns
