"""Other spellings of options. Each works like the option that it stands for, but no help or advice shows it."""

from collections.abc import Collection
from typing import NamedTuple


class Alias(NamedTuple):
    """What another spelling stands for, and where."""

    option: str
    commands: tuple[str, ...] = ()
    """The commands or groups that take it, if it could be misread in others. Empty means all that have `option`."""


OPTION_ALIASES = {
    "--since": Alias("--from"),
    "--until": Alias("--to"),
    "--before": Alias("--to", ("ops lake",)),
    "--timeframe": Alias("--interval"),
    "--exchange": Alias("--source", ("data download",)),
    "--dry-run": Alias("--check", ("books", "import")),
    "--split-at": Alias("--validation-from"),
    "--topics": Alias("--topic"),
    "--api": Alias("--url", ("ops mcp",)),
    # The venue's keys are sent to this address. Beside a web UI, `--url` could be meant for that.
    "--url": Alias("--venue-url", ("ops worker", "venue")),
    "--wait": Alias("--within"),
}


def aliases_of(path: tuple[str, ...], options: Collection[str]) -> dict[str, str]:
    """Return the other spellings that the command at `path` takes, each with the one of its `options` that it means."""
    names = {" ".join(path[:length]) for length in range(1, len(path) + 1)}
    return {
        spelling: alias.option
        for spelling, alias in OPTION_ALIASES.items()
        if alias.option in options and spelling not in options and (not alias.commands or names & {*alias.commands})
    }
