"""The settings of a synthetic market, and the random generators of its parts."""

from typing import NamedTuple

import numpy as np

from quorum.replay.synthetic.random_bars import generator
from quorum.schemas.base import NS_PER_DAY, NS_PER_S

MINUTES = 1440
FIRST_DAY_NS = 1_704_067_200 * NS_PER_S
"""2024-01-01."""
MAX_DAYS = 27_000
"""Longest market; its last day must be before 2100."""
COMMON, OWN, REGIME, PRESS, TICKS, GAPS = range(6)
"""Parts of the market, each with its own generators; used in their keys."""


class Scenario(NamedTuple):
    """Settings of a synthetic market."""

    instruments: tuple[str, ...] = ("BTC/USD@synthetic",)
    days: int = 31
    seed: int = 1
    trends: bool = True
    """Drift and volatility change every two days."""
    news_per_day: int = 8
    """Stories per instrument and day. Most of them move the price minutes later."""
    flash_crash: bool = False
    """On the middle day, all prices fall by 12 % in 4 minutes and recover within 20. A bar closes at the low."""
    fake_news: bool = False
    """After a third of the days, bots flood the tweets about the first instrument with claims that no price
    confirms."""
    gaps: bool = False
    """Single minutes are missing, and once a week there is an outage of 90 minutes."""
    ticks: bool = False
    """Generate trades and quotes instead of bars."""
    bar_min: int = 1
    """Length of a bar, in minutes. It must divide a day."""

    def check(self) -> None:
        """Raise ValueError if the scenario is invalid."""
        if not 1 <= self.days <= MAX_DAYS:
            raise ValueError(f"days must be 1 to {MAX_DAYS:,}, not {self.days}")
        if self.seed < 0:
            raise ValueError(f"the seed must be zero or more, not {self.seed}")
        if not 0 <= self.news_per_day <= MINUTES:
            raise ValueError(f"news_per_day must be 0 to {MINUTES:,}, not {self.news_per_day}")
        if self.bar_min < 1 or MINUTES % self.bar_min:
            raise ValueError(f"bar_min must divide a day of {MINUTES:,} minutes, not {self.bar_min}")
        if not self.instruments or len(set(self.instruments)) < len(self.instruments):
            raise ValueError("instruments must have at least one entry, and none twice")

    def rng(self, drawn: int, *key: int) -> np.random.Generator:
        """Return an independent, reproducible random generator for one component of the synthetic market.

        `drawn` names the component, such as `TICKS`. `key` has further numbers, such as the instrument's index and the
        day.
        """
        return generator(self.seed, drawn, *key)

    @property
    def crash_day(self) -> int:
        """Day of the flash crash, counted from 0."""
        return self.days // 2

    @property
    def attack_day(self) -> int:
        """Day of the attack with fake news, counted from 0."""
        return self.days // 3


def day_start_ns(day: int) -> int:
    """Return the midnight at which a day of the market begins, in ns."""
    return FIRST_DAY_NS + day * NS_PER_DAY
