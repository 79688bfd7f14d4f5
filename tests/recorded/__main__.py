"""Run the recorded books, and say which of them no longer trade as recorded.

To see why one differs, run `python -m tests.recorded --books 7 --trace DIR` on both commits and `diff` the folders.
If the new behaviour is right, record it with --write and give the reason in the commit message.
"""

# ruff: noqa: T201

from __future__ import annotations

import argparse
import cProfile
import inspect
import traceback
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from types import CodeType

from quorum import agents
from quorum.runtime import jit
from tests.recorded.books import BOOKS, case_of
from tests.recorded.digest import Digests, digests_of, read_record, trace, write_record
from tests.recorded.host import Host

NOT_THE_DESK = ("executor", "indicators")


def run(number: int, folder: Path | None) -> Digests | str:
    """Run a book and return its digests, or the error that ended it. Write its trace if there is a folder."""
    case, error = case_of(number), ""
    host = Host(case)
    try:
        host.run()
    except Exception:  # noqa: BLE001 - the other books still have something to say
        error = traceback.format_exc()
    if folder:
        lines = [f"# {' '.join(case.options)}\n", *trace(case.book, host.events), error]
        (folder / f"{number:03}.txt").write_text("".join(lines), encoding="utf-8")
    return error.splitlines()[-1] if error else digests_of(host.events)


def _functions(code: CodeType) -> Iterator[CodeType]:
    if code.co_flags & inspect.CO_OPTIMIZED and not code.co_name.startswith("<"):
        yield code
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from _functions(inner)


def print_coverage(profile: cProfile.Profile) -> None:
    """Print the functions of the desk that did not run, and the share of those that did."""
    codes = [entry.code for entry in profile.getstats()]
    called = {(code.co_filename, code.co_firstlineno) for code in codes if isinstance(code, CodeType)}
    root, everything, desk = Path(agents.__file__).parent, list[bool](), list[bool]()
    for path in sorted(root.rglob("*.py")):
        functions = list(_functions(compile(path.read_bytes(), path, "exec")))
        ran = [(str(path), each.co_firstlineno) in called for each in functions]
        everything += ran
        if path.relative_to(root).parts[0] not in NOT_THE_DESK:
            desk += ran
            if missed := [each.co_name for each, has_run in zip(functions, ran, strict=True) if not has_run]:
                print(f"not run in {path.relative_to(root)}: {', '.join(missed)}")
    for name, ran in (("the desk", desk), ("all of agents/", everything)):
        print(f"{sum(ran)} of {len(ran)} functions of {name} ran ({sum(ran) / len(ran):.1%})")


def book_numbers(text: str) -> list[int]:
    """Parse the value of --books."""
    numbers = [int(part) for part in text.split(",")]
    if not set(numbers) <= set(BOOKS):
        raise argparse.ArgumentTypeError(f"the books are numbered from 0 to {BOOKS[-1]}")
    return numbers


def main() -> int:
    """Return 1 if a book fails or, without --write, differs."""
    parser = argparse.ArgumentParser("python -m tests.recorded", description=__doc__)
    parser.add_argument("--books", type=book_numbers, default=BOOKS, metavar="3,7", help="run only these books")
    parser.add_argument("--write", action="store_true", help="record how the books trade now")
    parser.add_argument("--trace", type=Path, metavar="DIR", help="write each book's events there, one per line")
    parser.add_argument("--coverage", action="store_true", help="also print which functions of agents/ ran")
    options, record, profile = parser.parse_args(), read_record(), cProfile.Profile(subcalls=False, builtins=False)
    if options.trace:
        options.trace.mkdir(parents=True, exist_ok=True)
    with jit.forced("interpreted"), profile if options.coverage else nullcontext():  # compiling takes longer
        results = {number: run(number, options.trace) for number in options.books}
    if options.coverage:
        print_coverage(profile)
    different = {number: result for number, result in results.items() if result != record.get(number)}
    for number, result in different.items():
        if isinstance(result, Digests):
            pairs = zip(Digests._fields, record.get(number, ("nothing",) * 3), result, strict=True)
            print(f"book {number}:", ", ".join(f"{name} {old} -> {new}" for name, old, new in pairs if old != new))
        else:
            print(f"book {number} fails: {result}")
    print(f"{len(results) - len(different)} of {len(results)} books trade exactly as recorded")
    finished = {number: result for number, result in different.items() if isinstance(result, Digests)}
    if options.write:
        write_record(record | finished)
    return int(len(different) > (len(finished) if options.write else 0))


if __name__ == "__main__":
    raise SystemExit(main())
