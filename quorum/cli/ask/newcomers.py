"""The models that `quorum arena FOLDER` lets catch up."""

from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple


class Newcomers(NamedTuple):
    """The options of `quorum arena` that say who catches up, and for how much."""

    models: Sequence[str]
    prompts: Sequence[str]
    cutoffs: Sequence[str]
    cap: Decimal | None
    only_estimates: bool
    yes: bool
