"""Episodes behind Gymnasium's interface, built from the arguments of `gymnasium.make` and `make_vec`."""

import warnings
from datetime import date
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from gymnasium import Env, spaces
from gymnasium.error import InvalidAction, ResetNeeded
from gymnasium.vector import SyncVectorEnv

from quorum.books.files import build_book
from quorum.display.idle_options import IdleOption, unused_notes
from quorum.research.backtest import CaveatWarning, sources_of
from quorum.research.books import VOTING, BookLike, Location, changed_settings, paths_in, without_votes
from quorum.research.gym.episode import Episode, EpisodeData, Info, Observation, Step, observation_space
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError

POSITIONS = {0: -1.0, 1: 0.0, 2: 1.0}
"""What each discrete action asks for: short, flat, long."""
_OF_THE_RULE = "strategy.rule", "strategy.with", "strategy.mode"


class GymTask(NamedTuple):
    """The book, market data and options that all episodes of a Gymnasium environment share."""

    book: Book
    market: EpisodeData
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
    """A Gymnasium environment in which an action is the position to hold, and the reward is the change in equity.

    A discrete action is 0 (short), 1 (flat) or 2 (long). A continuous action is an array of shape (1,), from -1 to 1.
    docs/strategies.md describes the observations.
    """

    def __init__(self, task: GymTask) -> None:
        """Declare the spaces."""
        self.task = task
        self.observation_space = observation_space(task.book)
        self.action_space = spaces.Box(-1.0, 1.0, (1,)) if task.continuous else spaces.Discrete(len(POSITIONS))
        self._episode: Episode | None = None

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, Info]:
        """Start an episode with the book's starting cash, at a random bar if `episode_steps` is set.

        Args:
            seed: Seed for the choice of the first bar.
            options: Part of Gymnasium's interface; not used.

        Returns:
            The pair `(observation, info)`.
        """
        super().reset(seed=seed, options=options)
        book, market, _, steps, decision_ms = self.task
        first = int(self.np_random.integers(market.steps - steps + 1))
        episode = self._episode = Episode(book, market, first, first + steps, decision_ms * NS_PER_MS)
        return episode.observe(), episode.info(episode.now)

    def step(self, action: object) -> Step:
        """Trade towards a position, and advance the market by one bar.

        Args:
            action: The position to hold, as an element of `action_space`.

        Returns:
            The tuple `(observation, reward, terminated, truncated, info)`.

        Raises:
            InvalidAction: The action is outside `action_space`.
            ResetNeeded: No episode is running.
        """
        if self._episode is None or self._episode.is_over:
            raise ResetNeeded("no episode is running; call reset()")
        return self._episode.step(self.task.position(action))


def make(**arguments: Any) -> TradingEnv:
    """Return one environment. The arguments are those of `task_of`."""
    return TradingEnv(task_of(**arguments))


def make_vec(num_envs: int, **arguments: Any) -> SyncVectorEnv:
    """Return a vector of `num_envs` Gymnasium environments that share their market data. See `task_of` for the rest."""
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
) -> GymTask:
    """Load the book and the market data of a Gymnasium environment. `gymnasium.make` passes its keywords here.

    The policy's actions replace the book's strategy and voters. The book's costs and risk limits still apply.

    Args:
        book: Path of a book's YAML file, or a dict of settings. It is required.
        continuous: Whether an action is a number from -1 to 1. The id `quorum/TradingContinuous-v0` sets this.
        episode_steps: Length in bars of episodes that start at random. By default an episode is the whole period.
        decision_ms: Simulated delay from a bar's close to the policy's action, in milliseconds.
        archive: Where the market data is. Default: the book's.
        start: Date or time at which the period begins, in UTC unless it has a time zone.
        end: Date or time before which the period ends.
        render_mode: Must be None, because the environment draws nothing.
        **changes: Settings that override the book's, as in `quorum.backtest`.

    Returns:
        The settings and data that all episodes share.

    Raises:
        QuorumError: The arguments, the book or the data are invalid.
        TypeError: `render_mode` is set.

    Example:
        import quorum.gym

        env = gymnasium.make("quorum/Trading-v0", book="examples/btc.yaml", episode_steps=500)
    """
    if book is None:
        raise BookError('the environment needs a book, as in gymnasium.make("quorum/Trading-v0", book="btc.yaml")')
    if render_mode is not None:  # Stable-Baselines3 asks for one, and tries again without it on a TypeError
        raise TypeError("the environment draws nothing; leave render_mode out")
    if decision_ms < 0:
        raise BookError(f"decision_ms cannot be {decision_ms}; use 0 or more")
    replaced = [path for path in paths_in(changes) if path.partition(".")[0] in VOTING or path.startswith(_OF_THE_RULE)]
    for note in unused_notes([IdleOption(path, "is replaced by the policy") for path in replaced]):
        warnings.warn(note, CaveatWarning, stacklevel=2)
    data, path = changed_settings(book, None, None, changes, archive)
    built = build_book(without_votes(data, "external"), path)
    market = EpisodeData(built, sources_of(built, path, archive, start, end, None, None))
    if episode_steps is not None and not 1 <= episode_steps <= market.steps:
        raise BookError(f"episode_steps cannot be {episode_steps}; this period allows 1 to {market.steps:,}")
    return GymTask(built, market, continuous, episode_steps or market.steps, decision_ms)
