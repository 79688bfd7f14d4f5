"""The period and the answers that a backtest uses by default."""

from typing import Annotated

import msgspec
from msgspec import Meta

from quorum.schemas.book.settings import (
    Names,
    Section,
)

_Date = Annotated[
    str, Meta(pattern=r"^(\d{4}-\d\d-\d\d(T\d\d:\d\d(:\d\d)?)?)?$(?!\n)", description="a date such as 2025-03-01")
]
_FolderBelow = Annotated[
    str, Meta(pattern=r"^(\w[\w.-]*(/\w[\w.-]*)*)?$(?!\n)", description="a folder below the book's, like cassettes/my")
]


class ReplaySettings(Section, frozen=True, kw_only=True):
    """The default period and recorded answers of a backtest. Options on the command line override them."""

    start: _Date = msgspec.field(default="", name="from")
    """First day or time of the backtest, in UTC, such as `2025-03-01` or `2025-03-01T14:30`. Earlier data warms up the
    indicators, and tells what the strategy holds at the start. If empty, the backtest starts where the archive does."""
    end: _Date = msgspec.field(default="", name="to")
    """Day on which the backtest ends, in UTC and exclusive. With `2025-04-01`, the last day traded is 31 March. If
    empty, the backtest runs to the end of the archive."""
    cassette: _FolderBelow = ""
    """Folder in which the models' answers are recorded, so that each is paid for only once. It must be inside the
    folder of the book's file, as `cassettes/my` is. `quorum replay` shows the price of missing answers, and buys
    them."""
    allow: Names = ()
    """Codes of the refusals that you have checked and want to override, such as `[split]` for a fall that is a real
    crash. The backtest then runs, and its result says what you confirmed."""
