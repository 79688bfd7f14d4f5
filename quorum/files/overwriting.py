"""Decides whether a command may overwrite or remove what is at an output path. Every writer of results asks here.

Quorum replaces on its own only what it has written, nobody has edited, and it can make again. Anything else takes the
user's word: `--force`, or a yes at the terminal. Some results replace nothing, whatever the word. Every refusal has the
code `would_overwrite`.
"""

import os
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path

from quorum.files.atomic_writes import atomic_write
from quorum.files.written import is_edited, is_written_for, remember
from quorum.schemas.errors import ArchiveError, QuorumError

WRITING = ".writing"
"""Subfolder in which a result is written before it takes its place. What is left there is no loss."""


@dataclass
class _Word:
    """What the user has said about the outputs of one command or call."""

    force: bool
    option: str
    named: Path | None
    ask: Callable[[str], bool] | None
    agreed: set[Path] = field(default_factory=set)


_word = ContextVar[_Word | None]("word", default=None)


@contextmanager
def overwriting(
    *, force: bool, option: str = "--force", named: Path | None = None, ask: Callable[[str], bool] | None = None
) -> Iterator[None]:
    """State the user's word for the outputs of a block. Outside such a block, nothing may be lost.

    `option` is how the user sets `force`, and `ask` puts a question to them. `named` is an output folder that they have
    chosen themselves; see `is_named`.
    """
    with _word.set(_Word(force, option, named, ask)):
        yield


def is_named(folder: Path) -> bool:
    """Return whether the user has chosen this folder to keep a result. A default folder just has the latest one."""
    word = _word.get()
    return word is not None and word.named == folder


def check_overwrite(path: Path, loss: str, error: type[QuorumError] = ArchiveError) -> None:
    """Raise `error` if writing to `path` would cause a `loss` to which the user does not agree.

    `loss` says what is there, as in "contains the record of a live book". It is empty if nothing would be lost.
    """
    word = _word.get()
    if not loss or (word and (word.force or path in word.agreed)):
        return
    if word and word.ask and word.ask(f"{path} {loss}. Overwrite it?"):
        word.agreed.add(path)
        return
    otherwise = f"overwrite it with {word.option}" if word else "move it away"
    raise _refusal(path, loss, f"choose another name, or {otherwise}", error)


def check_new_folder(
    folder: Path, error: type[QuorumError] = ArchiveError, *, besides: Collection[str] = (), lacks: str = ""
) -> None:
    """Raise `error` unless a folder is missing or empty, for a result that must not be mixed with other files.

    `besides` are the names that may be in it. `lacks` names the earlier result that could have been replaced.
    """
    if not os.path.lexists(folder):
        return
    if not folder.is_dir():
        raise _refusal(folder, "is not a folder", "choose another name", error)
    if any(path.name not in (WRITING, *besides) for path in folder.iterdir()):
        loss = f"contains files, but no {lacks}" if lacks else "is not empty"
        raise _refusal(folder, loss, "choose another folder", error)


def check_new_file(path: Path, error: type[QuorumError] = ArchiveError) -> None:
    """Raise `error` if anything is at a path, for a file that replaces none."""
    if os.path.lexists(path):
        raise _refusal(path, "already exists", "choose another name, or move it away", error)


def _refusal(path: Path, loss: str, remedy: str, error: type[QuorumError]) -> QuorumError:
    return error(f"{path}: {loss}; {remedy}", code="would_overwrite", path=str(path))


def loss_of_file(path: Path, *, content: bytes | None = None, recipe: str = "") -> str:
    """Return what would be lost with a file, or an empty string.

    Nothing is if it has the new `content` already, or if Quorum has made it by the same `recipe`, such as a query.
    """
    if not path.is_file() or not path.stat().st_size or is_written_for(path, recipe):
        return ""
    is_same = content is not None and path.stat().st_size == len(content) and path.read_bytes() == content
    return "" if is_same else "already exists"


def loss_of_edits(folder: Path, names: Collection[str]) -> str:
    """Return which files of a result were changed or added since Quorum wrote it, or an empty string."""
    edited = [name for name in names if is_edited(folder / name)] if folder.is_dir() else []
    return f"has your changes in {', '.join(edited)}" if edited else ""


@contextmanager
def output_file(path: Path, recipe: str) -> Iterator[Path]:
    """Yield a temporary path whose file becomes a command's output at `path`. Raises ArchiveError if that is a loss.

    `recipe` is what the output is made from. Repeating it replaces its unedited output.
    """
    check_overwrite(path, loss_of_file(path, recipe=recipe))
    with atomic_write(path) as part:
        yield part
    remember([path], recipe)
