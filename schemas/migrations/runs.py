"""Lifts what the folder of a run contains."""

from collections.abc import Collection

from quorum.schemas.migrations.v0_4 import runs as v0_4
from quorum.schemas.migrations.v0_5 import runs as v0_5


def code_and_finding(sentence: str) -> tuple[str, str]:
    """Return the parts of a caveat that was stored as a sentence. Its remedy stays part of the finding."""
    return v0_4.code_of_caveat(sentence), sentence.removesuffix(".")


def equity_column(name: str, stored_names: Collection[str]) -> str:
    """Return which of the columns of a stored equity curve to read for today's column `name`."""
    return name if name in stored_names else v0_5.STAND_INS.get(name, name)
