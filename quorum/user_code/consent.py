"""Decides whether a Python file runs with the user's keys, without them, or not at all.

`admit` decides for the files that a command names, and may ask. `guard_keys` precedes every place that executes a
file, so code that reaches one by any other way gets no keys unless its digest is trusted.
"""

import shlex
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from quorum.runtime.environment import WITHHELD, is_job, withhold_keys
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.user_code.code import read_code
from quorum.user_code.trust import (
    is_own_code,
    is_own_file,
    is_own_folder,
    is_shared_folder,
    is_trusted,
    own_file,
    own_folder,
    remember_run,
    trust,
)

_vouched: set[Code] = set()
"""Code that this process has read from the user's folders, or from Quorum's own."""
_claimed: set[Path] = set()
"""Files that become the user's if the current command succeeds."""
_reported: set[Path] = set()


def admit(files: Mapping[Path, Code], key_names: Collection[str] = ()) -> None:
    """Decide whether these Python files may run with the user's API keys.

    Raises BookError if the user declines. For code that is not trusted yet, ask the user. If there is no terminal to
    ask at, remove all keys from the environment instead, including the variables in `key_names`.
    """
    untrusted = []
    for path, code in files.items():
        _vouched.discard(code)  # a notebook's process may outlive the trust
        if is_trusted(code):
            continue
        foreign = [each for each in _parts(path, code) if not (_is_own_file(each) or is_own_folder(each.parent))]
        if foreign and not _can_ask():
            untrusted.append(path.resolve())
        else:
            _ask(foreign, code)
            vouch_for(code)
            remember_run(code, path if _is_own_file(path.resolve()) else path.resolve().parent)
    if untrusted:
        withhold_keys(key_names)
        _report(untrusted)


def admitted(paths: Iterable[Path]) -> list[Code]:
    """Read Python files and return their code, after `admit` has decided whether it may see the user's API keys.

    Raises BookError if a file cannot be read, or if the user declines to run it.
    """
    files = {path: read_code(path) for path in paths}
    admit(files)
    return list(files.values())


def vouch_for(code: Code) -> Code:
    """Let code that is the user's or Quorum's own run with keys in this process, and return it."""
    _vouched.add(code)
    return code


def gets_keys(code: Code) -> bool:
    """Return whether code may see the user's keys."""
    return code in _vouched or is_own_code(code)


def guard_keys(code: Code) -> None:
    """Withhold the keys unless this code may see them. Call it before the code runs here or in a child process."""
    if not gets_keys(code) and withhold_keys():
        from logging import getLogger  # noqa: PLC0415 - a replay starts faster without it

        getLogger("quorum.trust").warning("%s runs without your keys until `%s`", code, code.trust_command)


@contextmanager
def claiming(written: Iterable[Path], named: Iterable[Path] = ()) -> Iterator[list[Path]]:
    """Trust files during the block, and permanently if it succeeds. Yield those that were not trusted before.

    This is all the trust that a command grants without asking. It never covers a folder, which may hold a stranger's
    files. `written` are the files that Quorum writes itself. `named` are those that the user calls their own, and count
    only directly in the working folder.

    Files in shared folders, such as Downloads, are left out, because another file may take their name. A job of the web
    UI trusts nothing, because only a person at a terminal may grant trust.
    """
    files = [*written, *(file for file in named if file.resolve().parent == Path.cwd())]
    claimed = [] if is_job() else [file for file in files if _can_be_claimed(file)]
    paths = {file.resolve() for file in claimed}
    _claimed.update(paths)
    try:
        yield claimed
    finally:
        _claimed.difference_update(paths)
    try:
        for path in paths:
            own_file(path)
    except BookError as error:  # the command's own work is done
        sys.stderr.write(f"quorum: {error}\n")


def _can_be_claimed(file: Path) -> bool:
    folder = file.resolve().parent
    return not (is_shared_folder(folder) or is_own_folder(folder) or is_own_file(file))


class Handover(NamedTuple):
    """What one of Quorum's own child processes needs to go on as its parent would. Send it through a pipe."""

    withheld: dict[str, str]
    vouched: set[Code]
    reported: set[Path]

    @classmethod
    def of_this_process(cls) -> Handover:
        """Return what a child process inherits from this one.

        That is the API keys that were removed from the environment to hide them from untrusted code, the code that is
        trusted, and the files about which the user has already been warned.
        """
        return cls(WITHHELD.copy(), _vouched.copy(), _reported.copy())

    def accept(self) -> None:
        """Adopt the parent's withheld keys and trust decisions. Call this in the child process."""
        WITHHELD.update(self.withheld)
        _vouched.update(self.vouched)
        _reported.update(self.reported)


def _parts(path: Path, code: Code) -> list[Path]:
    """Return where a file and the files of its model really are. A pickle is code too."""
    return [path.resolve(), *(Path(each.path).resolve() for each in code.files or ())]


def _is_own_file(file: Path) -> bool:
    return file in _claimed or is_own_file(file)


def _can_ask() -> bool:
    """Return whether a person would see a question. A script that captures our output would wait forever."""
    return all(each and each.isatty() for each in (sys.stdin, sys.stderr))


def _ask(files: list[Path], code: Code) -> None:
    """Ask once for each folder of these files, and record the trust. Raises BookError unless all answers are yes."""
    by_folder = {file.parent: file for file in reversed(files)}
    for folder, file in by_folder.items():
        what = "this version of the file" if is_shared_folder(folder) else f"the code in {folder}, now and later"
        sys.stderr.write(f"{file} is a program. It can use your keys and your files.\nTrust {what}? [y/N]: ")
        sys.stderr.flush()
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            raise BookError(f"{file}: is not trusted, so it was not run; read it, then repeat the command")
    for folder in by_folder:
        if is_shared_folder(folder):
            trust(code)
        else:
            own_folder(folder)


def _report(files: list[Path]) -> None:
    """Print one warning that these files run without keys, if any keys were withheld."""
    if WITHHELD and not _reported.issuperset(files):
        _reported.update(files)
        names = ", ".join(each.name for each in files)
        command = shlex.join(["quorum", "strategy", "trust", *map(str, files)])
        sys.stderr.write(f"quorum: untrusted code runs without your keys: {names}; read it, then run `{command}`\n")
