"""Functions for a `@portfolio`: ranks, sums, covariances and solving. docs/strategies.md lists them."""

from quorum.series.algebra import *  # noqa: F403
from quorum.series.algebra import __all__ as __all__  # noqa: PLC0414 - tells type checkers what is exported
