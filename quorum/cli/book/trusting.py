"""Grants the trust that `quorum new` implies, and tells the user."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from quorum.cli.printing import say, tell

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


@contextmanager
def owning_book(file: Path, copied_from: Path | None) -> Iterator[None]:
    """Make a book that the command writes the user's own, so that a budget which they write in it is their consent.

    One that comes with the settings of a run, or of an untrusted book, is not.
    """
    from quorum.books.consent import limits_in
    from quorum.books.files import written_settings
    from quorum.user_code.consent import claiming
    from quorum.user_code.trust import is_own_budget, note_copied_budget

    is_foreign = copied_from is not None and not is_own_budget(copied_from)
    with claiming([file]):
        yield
        if is_foreign and file.is_file() and limits_in(written_settings(file)):
            note_copied_budget(file)
            trust_command = f"quorum strategy trust {file}"
            tell(f"the copied budget is not your consent to pay until you edit the book, or run `{trust_command}`")
