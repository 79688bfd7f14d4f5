"""`quorum books`: starts, changes, shows, exports, backs up, renames and retires running books."""

import re
from collections.abc import Container, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.agents import valuation
from quorum.cli.live.options import AcceptEdits
from quorum.cli.live_connection import command_of, running_book, running_desk, send
from quorum.cli.log_search import log_of
from quorum.cli.options import (
    BookName,
    Operator,
    Overrides,
    Reason,
    Wait,
    Yes,
    book_name,
    ignore_options,
    refuse_options,
)
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import confirm, say, tell
from quorum.display.output import data_output
from quorum.schemas.errors import BookError, QuorumError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book
    from quorum.schemas.book.code import Code
    from quorum.schemas.events.control import Command
    from quorum.streams.event_log import EventLog
    from quorum.streams.ops.changes import Start
    from quorum.streams.workers.sequencer.registry import Registry

FILES = typer.Argument(metavar="BOOK.yaml...", help="Books to start or change.")
commands = typer.Typer(
    help="Start, change, export or retire running books. `quorum status` lists them.", rich_markup_mode=None
)


@commands.command("apply")
def apply(
    ctx: typer.Context,
    files: Annotated[list[Path], FILES],
    overrides: Overrides = None,
    dry_run: Annotated[bool, typer.Option("--check", help="Only show what would change.")] = False,
    edits: Annotated[
        bool,
        typer.Option(
            "--edits",
            help="Apply only what you edited in the files, as a restart does. Other changes to the running book stay.",
        ),
    ] = False,
    reason: Reason = "",
    operator: Operator = "",
    yes: Yes = False,
    accept_edits: AcceptEdits = False,
    wait_s: Wait = 10.0,
) -> None:
    """Start books, or change running ones without a restart.

    The command shows how settings, positions and orders would change, and asks you to confirm. Applying a book also
    allows the workers on this machine to run the Python files that it names.

    A change to the sections `risk`, `breakers`, `rag` or `accounts` needs --reason. The exit code is 2 if the books
    cannot be applied, also with --check.

    Example: quorum books apply btc.yaml --reason "smaller positions"
    """
    from quorum.books.files import trust_books
    from quorum.cli.live.book_files import load_live_book
    from quorum.cli.live.earlier_record import earlier_records
    from quorum.cli.live.spending import agreed_book, agreed_start
    from quorum.streams.hosting.book_conflicts import remember_kafka
    from quorum.streams.hosting.recovery import lost_books, starts_of
    from quorum.streams.ops.change_preview import changed_limits
    from quorum.streams.ops.changes import change_request
    from quorum.streams.ops.command_signing import signed
    from quorum.streams.workers.sequencer.registry import LOST_SETTINGS, loaded_registry

    if dry_run:
        ignore_options(ctx, "--check", "reason", "operator", "yes", "accept_edits", "wait_s")
    books = [load_live_book(file, overrides) for file in files]
    event_log, *others = {each.address: each for each in (log_of(book.name) for book in books)}.values()
    if others:
        raise QuorumError(f"the books run in {event_log.where} and in {others[0].where}; apply them separately")
    registry = loaded_registry(event_log)
    if not edits and (lost := lost_books(event_log, registry, books)):
        raise BookError(f"{lost[0]} cannot be changed yet: {LOST_SETTINGS}")
    event_log.admit(registry.unknown(books))

    # A dry run shows the cost, and the changes as they would be after a yes.
    agrees = yes or dry_run
    starts = [agreed_start(each, yes=agrees) for each in starts_of(event_log, registry, books)] if edits else []
    if not edits:
        running = {book.name: book for book in registry.books}
        books = [agreed_book(book, book, running.get(book.name), yes=agrees) for book in books]
    changed = edits_of(event_log, registry, starts) if edits else changes_of(event_log, registry, books)
    if dry_run:
        return
    if not reason.strip() and (limit := next(changed_limits(registry, changed), "")):
        raise QuorumError(f"{limit} would change; say why with --reason")
    confirm_changes(changed, yes=yes or accept_edits)
    trust_books(books)
    remember_kafka(event_log, books)
    if edits:
        requests = [event for start in starts for event in start.requests(operator, reason)]
    else:
        requests = [change_request(book, operator, reason) for book in changed]

    record = earlier_records(event_log, registry, books, operator)
    try:
        _send_all(requests, wait_s)
    finally:  # settings that are slow to arrive still apply
        if record:
            event_log.publisher().publish([signed(each, event_log) for each in record])


def _send_all(requests: Sequence[Command], wait_s: float) -> None:
    """Send requests in turn. One that is slow only sets the exit code; after any other failure, name those left."""
    code = 0
    left = list(requests)
    try:
        while left:
            try:
                send(left.pop(0), wait_s)
            except typer.Exit as slow:
                code = max(code, slow.exit_code)
    finally:
        if left:
            tell(f"nothing was sent for {', '.join(each.key for each in left)}; apply them again")
    if code:
        raise typer.Exit(code)


@commands.command("show")
def show(
    book: BookName,
    code: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Extract the Python code that the book has run into this folder.")
    ] = None,
) -> None:
    """Print a running book as YAML, defaults included.

    With --code, the command instead extracts every version of the Python files that the book has run. Each version goes
    into a folder that is named after its hash, and the paths are printed oldest first. The files come from the log, so
    read them before you trust or run them.

    Example: quorum books show btc >btc.yaml && quorum books show btc --code .
    """
    if code is not None:
        _write_code(book, code)
        return

    import msgspec
    import yaml

    from quorum.schemas.book.code import with_code_as
    from quorum.strategies.library import library

    names = {file: name for name, file in library().items()}
    running = msgspec.to_builtins(running_book(book))
    settings = with_code_as(running, lambda file: names.get(file) or _path_of(file))
    data_output().write(yaml.safe_dump(settings, sort_keys=False, allow_unicode=True))
    with suppress(BookError):  # the settings of a book whose code is not trusted must still be shown
        desk = running_desk(book)
        for name, value in desk.changed_limits.items() if desk else ():
            data_output().write(f"# risk.{name} is {value:g} now, by `quorum control limits`\n")


def _write_code(book: str, out: Path) -> None:
    from quorum.files.overwriting import check_overwrite, loss_of_file
    from quorum.streams.ops.changes import code_run_by

    files = code_run_by(log_of(book), book)
    if not files:
        raise QuorumError(f"no book {book!r} has run a Python file; `quorum status` shows the running books")
    for code in files:
        path = out / _path_of(code)
        source = code.source.encode()
        check_overwrite(path, loss_of_file(path, content=source))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(source)
        say(path)


def _path_of(code: Code) -> str:
    """Return a relative path for a file from a topic, whose name may be hostile."""
    stem = re.sub(r"[^\w.-]", "_", code.file.removesuffix(".py"))
    return f"{code.sha256[:8]}/{stem}.py"


@commands.command("backup")
def backup(
    book: BookName,
    out: Annotated[Path, typer.Option(help="Folder to write; an earlier backup there is brought up to date.")],
) -> None:
    """Back up the whole log of a book that is not on Kafka, without stopping it.

    To restore the book, put a copy of the backup where the book's folder was. See
    docs/live.md#run-it-on-a-small-server.

    Example: quorum books backup btc --out /mnt/backup/btc
    """
    from quorum.streams.transports.embedded.backup import back_up
    from quorum.streams.transports.embedded.log import EmbeddedLog

    event_log = log_of(book)
    if not isinstance(event_log, EmbeddedLog):
        raise QuorumError(f"{book} has no log on this machine; check the name, or see docs/audit.md for Kafka")
    store = event_log.store
    with closing(store):
        back_up(store, out)
    say(f"{out}: a complete backup of {book}; to restore it, stop the book and put a copy in place of {store.folder}")


@commands.command("export")
def export(
    ctx: typer.Context,
    book: BookName,
    out: Annotated[Path, typer.Option(help="Folder to write; an earlier export of the book is brought up to date.")],
    lake: Annotated[str, typer.Option(metavar="PLACE", help="Read the log from this lake, without Kafka.")] = "",
    force: Force = False,
) -> None:
    """Write a live book's log to a folder, for `quorum audit`.

    Example: quorum books export btc --out runs/live && quorum audit runs/live
    """
    from quorum.runs.replacing import new_export
    from quorum.streams.ops.export import export as write
    from quorum.streams.workers.sequencer.registry import loaded_registry

    if lake:
        from quorum.lake.reading.session import read_session

        refuse_options(ctx, "--lake", "log")
        with users_word(force=force), new_export(out) as folder:
            session = read_session(lake, book, folder)
        done = session.exported
        say(session.sentence)
    else:
        event_log = log_of(book)
        loaded_registry(event_log)  # fails before the folder is replaced if the log cannot be read
        with users_word(force=force), new_export(out) as folder:
            done = write(event_log, book, folder)
    say(
        f"{out}: {done.journal_entries:,} journal records, {done.derived_events:,} derived events"
        f" ({done.duplicates:,} duplicates ignored), log_sha256 {done.log_sha256}"
    )


@commands.command("retire")
def retire(book: BookName, reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0) -> None:
    """End a running book for good.

    The book must have no positions or open orders. Its log is kept, and its name cannot be used again.

    Example: quorum books retire btc --reason "replaced by btc-2"
    """
    from quorum.agents.policy.setting_changes import retirement_refusal
    from quorum.agents.running import outstanding_by_instrument
    from quorum.streams.hosting.book_conflicts import release_accounts

    desk = running_desk(book)
    if desk is not None and (refusal := retirement_refusal(book, outstanding_by_instrument(desk))):
        raise QuorumError(f"{book} cannot be retired: {refusal}")
    send(command_of("retire", book, operator, reason=reason), wait_s)
    release_accounts(log_of(book), book)


@commands.command("rename")
def rename(
    book: BookName,
    name: Annotated[str, typer.Argument(metavar="NAME", help="New name.", callback=book_name)],
    operator: Operator = "",
    wait_s: Wait = 10.0,
) -> None:
    """Continue a book under a new name.

    The command retires the book, and starts a new book with the same settings and cash. The book must have no positions
    or open orders.

    Example: quorum books rename btc btc-2
    """
    import msgspec

    from quorum.cli.real_money import require_stated
    from quorum.schemas.book.parse import parse_book, restated
    from quorum.streams.hosting.book_conflicts import remember_kafka
    from quorum.streams.ops.changes import change_request
    from quorum.streams.transports.embedded.log import EmbeddedLog
    from quorum.streams.workers.sequencer.registry import loaded_registry

    event_log = log_of(book)
    if isinstance(event_log, EmbeddedLog):
        raise QuorumError(
            f"{book} has an embedded log, which cannot be renamed; retire it, change `name` and `cash`"
            " in its file, and start that again"
        )
    registry = loaded_registry(event_log)
    settings = registry.book(book)
    if name in {each.name for each in registry.books} | registry.retired:
        raise QuorumError(f"the name {name} is taken; choose another")
    desk = running_desk(book)
    cash = settings.cash if desk is None else valuation.cash(desk)
    try:
        renamed = parse_book(restated(msgspec.to_builtins(settings)) | {"name": name, "cash": f"{cash:f}"})
        require_stated(renamed)
    except BookError as error:
        raise QuorumError(f"{name}: {error}") from None
    retire(book, f"renamed to {name}", operator, wait_s)
    send(change_request(renamed, operator, f"renamed from {book}"), wait_s)
    remember_kafka(event_log, [renamed])


def changes_of(event_log: EventLog, registry: Registry, books: Sequence[Book], lost: Container[str] = ()) -> list[Book]:
    """Print what applying the books would change, and return those that are new or changed.

    `lost` names the books whose settings were lost from the topic `books` and recovered from their journals. Nothing is
    sent. Raises BookError if a book cannot be applied.
    """
    from quorum.cli.real_money import strategy_summary
    from quorum.projection.state import MONEY_WORDS, kind_of_money
    from quorum.streams.hosting.book_conflicts import check_admissible
    from quorum.streams.ops.change_preview import change_effects
    from quorum.streams.transports.embedded.log import EmbeddedLog

    check_admissible(event_log, registry, books)
    running = {book.name: book for book in registry.books}
    changed = []
    for book in books:
        before = running.get(book.name)
        is_embedded = isinstance(event_log, EmbeddedLog)
        files = f" with {', '.join(map(str, book.code))}" if book.code else ""
        lines = (
            [f"  new book; it will start{files}"] if before is None else list(change_effects(event_log, before, book))
        )
        if book.name in lost:
            lines = ["  `books` has lost its settings; it continues as its journal has them, whatever the file says"]
        say(f"{book.name}:", *(lines or ["  no changes"]))
        if book.accounts:
            say(f"  {strategy_summary(book)}")
        for venue, account in book.accounts.items():
            executor = (
                "`quorum live`" if is_embedded else f"`quorum live` or `quorum ops worker executor --venue {venue}`"
            )
            held = MONEY_WORDS[kind_of_money([account])]
            say(f"  {held} at {venue}, while {'your executor' if account.kind == 'own' else executor} runs")
        if lines:
            changed.append(book)
    return changed


def edits_of(event_log: EventLog, registry: Registry, starts: Sequence[Start]) -> list[Book]:
    """Print what the edits to books' files would change, and return the books that are new or changed.

    Settings that were changed while a book ran are kept, and are listed as differing from its file. Nothing is sent.
    """
    from quorum.agents.policy.setting_changes import differences

    lost = {start.book.name for start in starts if start.is_recovered}
    changed = changes_of(event_log, registry, [start.book for start in starts], lost)
    for book, file, *_ in starts:
        if kept := ", ".join(path for path, _, _ in differences(file, book) if not path.startswith("budget.agreed")):
            say(f"{book.name} keeps what was changed while it ran: {kept}; `quorum books apply` returns to the file")
    return changed


def confirm_changes(books: Sequence[Book], *, yes: bool) -> None:
    """Ask whether to apply the changes shown, if there are any; exit if not."""
    confirm("Apply?", "applying these changes", yes=yes or not books)
