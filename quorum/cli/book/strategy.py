"""`quorum strategy`: list the rules and indicators to build on, check a rule, and trust a file."""

from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from quorum.cli.options import Archive, Overrides
from quorum.cli.printing import say
from quorum.display.choices import one_of
from quorum.schemas.errors import BookError

SYNTHETIC = ("BTC/USD@synthetic", "ETH/USD@synthetic")
SYNTHETIC_DAYS = 21

commands = typer.Typer(
    help="List the built-in rules; check and trust your own. See docs/strategies.md.", no_args_is_help=True
)


def write_strategy(file: Path, template: str) -> None:
    """Start a strategy file as a copy of a rule that comes with Quorum. Raises QuorumError."""
    from quorum.files.overwriting import check_overwrite, loss_of_file
    from quorum.strategies.library import library

    source = library()[one_of(library(), template, "rule")].source
    check_overwrite(file, loss_of_file(file), BookError)
    file.write_text(source, encoding="utf-8")
    say(
        f"Wrote {file}. Try it with `quorum strategy check {file}`, and name it in a book:\n\n"
        f"    strategy: {{rule: {file.name}}}"
    )


@commands.command("list")
def list_() -> None:
    """List the rules and indicators that come with Quorum, with their settings.

    Example: quorum strategy list
    """
    from quorum import indicators
    from quorum.series.define import Definition
    from quorum.series.parameters import settings_of
    from quorum.strategies.host.loading import load_file, rule_in
    from quorum.strategies.library import library

    lines = ["Rules. Name one in a book, or copy it with `quorum new FILE.py --rule NAME`.", ""]
    for name, code in library().items():
        settings = ", ".join(f"{path}: {x:g}" for path, x in settings_of(rule_in(code, load_file(code))()).items())
        head = f"  {name}  with: {{{settings}}}" if settings else f"  {name}"
        lines += [head, _summary(load_file(code)["__doc__"])]
    offered = {name: getattr(indicators, name) for name in indicators.__all__}
    lines += ["", "Indicators. Import them from quorum.indicators; docs/indicators.md defines them.", ""]
    for name, each in offered.items():
        if isinstance(each, Definition):
            parameters = ", ".join(_parameter(name, each.defaults.get(name)) for name in each.parameters)
            lines += [f"  {name}({parameters})", _summary(each.function.__doc__)]
    lines += ["", f"Also: {', '.join(name for name, each in offered.items() if not isinstance(each, Definition))}"]
    say(*lines)


def _summary(docstring: object) -> str:
    return f"      {str(docstring).splitlines()[0]}"


def _parameter(name: str, default: object) -> str:
    return f"{name}={default}" if isinstance(default, int | float) else name


@commands.command("check")
def check(
    file: Annotated[Path, typer.Argument(metavar="BOOK.yaml|FILE.py", help="A book, or a strategy file alone.")],
    overrides: Overrides = None,
    archive: Archive = None,
    events: Annotated[int, typer.Option(min=1, help="Use at most this many market events.")] = 200_000,
    within_s: Annotated[
        float, typer.Option("--within", min=1.0, max=86_400.0, help="Time limit of the check, in seconds.")
    ] = 600.0,
) -> None:
    """Check that a strategy is deterministic, survives restarts and does not look ahead.

    The strategy is backtested twice, then with restarts, and then with the later data cut off or altered. Its decisions
    up to that point must not change. No voter is asked. A strategy file without a book is tested on three synthetic
    weeks of BTC and ETH.

    The exit code is 1 if the strategy fails a check, raises an error or is never called. It is 2 if the file cannot be
    loaded, or needs too much time or memory.

    The file runs in a process without your environment variables, but that is not a sandbox: it can still open your
    files. Read someone else's strategy before you check it.

    Example: quorum strategy check rsi.yaml
    """
    from tempfile import TemporaryDirectory

    from quorum.books.files import admit_book, read_settings
    from quorum.replay.rule_check import check_book, first_events
    from quorum.replay.settings import Sources
    from quorum.replay.synthetic import Scenario, write_archive
    from quorum.strategies.confined_process import confined
    from quorum.strategies.library import file_of_rule

    is_alone = file.suffix == ".py"
    if is_alone and (archive or overrides):
        raise BookError(f"{file}: {'--archive' if archive else '--set'} needs a book; check a BOOK.yaml instead")
    sample: dict[str, Any] = {"name": "check", "instruments": [{"id": each} for each in SYNTHETIC]}

    settings = sample | {"strategy": {"rule": file.name}} if is_alone else read_settings(file, overrides, archive)
    book = admit_book(settings, file)
    code = file_of_rule(book.strategy.rule)
    if code is None:
        raise BookError(f"{file}: its rule is {book.strategy.rule}, which has no code; name a file as strategy.rule")
    with TemporaryDirectory() as folder:
        if is_alone:
            write_archive(Path(folder), Scenario(SYNTHETIC, SYNTHETIC_DAYS, flash_crash=True, gaps=True))
        sources = Sources.of(book, file, folder if is_alone else archive, (None, None), None)
        market, texts = first_events(book, sources, events)
    heading = f"{code} on {'a synthetic market' if is_alone else sources.archive}\n"
    # Said here, because the file could suppress what its own process says.
    heading += f"  {'safety':<13} not checked: a strategy is ordinary Python, and may do whatever you may\n"
    files = " or ".join(dict.fromkeys(each.file for each in (code, book.risk.code) if each))
    for line in confined(partial(check_book, book, code, market, texts), files, within_s):
        say(f"{heading}  {line}")
        heading = ""


def _is_folder_or_settings(path: Path) -> bool:
    return path.is_dir() or (path.suffix in (".yaml", ".yml", ".json") and path.is_file())


@commands.command("trust")
def trust(
    paths: Annotated[list[Path], typer.Argument(help="Python or YAML files that you have read, or folders.")],
) -> None:
    """Allow Python files to run on this machine, where they can read your API keys, or agree to a book's budget.

    The spending limits in a book, a sweep's file or a file of feeds count as your consent once you trust it.

    Trusting a file covers its exact current content, also where a run or a Kafka topic contains a copy. After an edit,
    trust it again. In a cluster, do so on the other machines before you apply the changed book.

    Trusting a folder covers the files directly in it, including later edits, whenever a command or a book names them.

    Example: quorum strategy trust rsi.py
    """
    from quorum.user_code import trust as store
    from quorum.user_code.code import read_code

    for each in [path.resolve() if _is_folder_or_settings(path) else read_code(path) for path in paths]:
        if not isinstance(each, Path):
            store.trust(each)
        elif each.is_dir():
            store.own_folder(each)
        else:
            store.trust_budget(each)
        say(f"{each} is trusted in {store.trust_folder()}")
