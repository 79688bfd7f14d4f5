"""Grants the trust that `quorum new` implies, and tells the user."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from quorum.cli.printing import say

MAX_NAMED = 5


@contextmanager
def trusting(written: Iterable[Path], named: Iterable[str] = ()) -> Iterator[None]:
    """Trust the Python files that the command writes, or that its options name, and say so if it succeeds."""
    from quorum.user_code.consent import claiming

    written = [file for file in written if file.suffix == ".py"]
    with claiming(written, [Path(name) for name in named if name.endswith(".py")]) as files:
        yield
    if files:
        names = ", ".join(map(str, files)) if len(files) <= MAX_NAMED else f"the {len(files)} new Python files"
        say(f"Quorum now trusts {names}, also after edits. Trusted code can read your API keys.")
