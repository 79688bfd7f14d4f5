"""One run of `quorum ask`, from the downloads to the printed result."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from textwrap import wrap

import typer

from quorum.archive.reader.archive import NoMarketDataError
from quorum.cli.models.ask_book import CASSETTE, AskFolder
from quorum.cli.printing import FAILED, emphasize, fail, print_json, print_table, say, tell
from quorum.display.console import staged_progress
from quorum.display.output import dollars, printable
from quorum.replay.cassette.ask_models import Recording
from quorum.reports.measures.track_record import TrackRecords, horizon_days, stake_of
from quorum.reports.pages.opinions import WIDTH, Opinions, SymbolOpinion, record_notes, record_rows, symbol_lines
from quorum.schemas.base import base_of
from quorum.schemas.book.book import Book
from quorum.storage.log import JOURNAL, SUMS
from quorum.storage.rundir import LOG, RunDir
from quorum.streams.asking.inputs import ArchiveInputs
from quorum.streams.asking.opinions import opinion_on
from quorum.streams.asking.session import AskSession, ask_session
from quorum.streams.asking.votes import Panel, is_settled, midnight_before, verdicts_since


def visit(symbols: Sequence[str], models: Sequence[str], path: Path, alerts: Path | None, *, as_json: bool) -> None:
    """Ask about today, and print the result. Exits with 1 if a symbol or a model has no answer. Raises QuorumError."""
    now = time.time_ns()
    folder = AskFolder(path, now)
    folder.choose_models(models)
    sender = None
    if alerts:
        from quorum.cli.models.ask_alerts import SummarySender

        sender = SummarySender(alerts, folder.name)
    chosen = folder.choose_symbols(symbols)
    if not chosen:
        fail(*folder.failures)
    book = folder.save()

    with ask_session(path, book.name) as session:
        began = session.seq
        today = midnight_before(now)
        due = [name for name in chosen if not is_settled(book, verdicts_since(session.journal, today, name))]
        bill = _ask(session, folder, book, due, now) if due else Decimal(0)
        if session.seq > began or _is_run_behind(session, path):
            session.write_run()
        found = _result(session, folder, book, chosen, today, bill)

    unsent = sender.send(found) if sender else []
    if as_json:
        print_json(found)
    else:
        _print(found)
    tell(*found.problems, *unsent)

    has_silent_model = any(vote.action is None for each in found.symbols for vote in each.votes)
    if has_silent_model or folder.failures or unsent:
        raise typer.Exit(FAILED)


def _ask(session: AskSession, folder: AskFolder, book: Book, due: Sequence[str], now: int) -> Decimal:
    """Bring the book up to date, hold a vote on each of some instruments, and return the cost in USD."""
    stale = folder.download_prices(book)
    folder.failures += [
        f"{base_of(name)} is not asked about, since its prices are old" for name in due if name in stale
    ]
    due = [name for name in due if name not in stale]
    for name in due:
        folder.download_texts(book, name)

    # The days since the last visit pass under the old settings, so that yesterday's orders still fill.
    inputs = ArchiveInputs(folder.archive, now)
    if session.desk:
        session.catch_up(inputs.prices_since(session.desk))
    desk = session.change_settings(book)
    for name in [each.name for each in desk.listed if not each.market.priced_at]:
        try:
            history, prices = inputs.start_of(book, name)
        except NoMarketDataError:
            continue
        session.take(history)
        session.take(prices)

    today = midnight_before(now)
    with Recording(book, folder.file.with_name(CASSETTE), f"ask-{now}") as recording, staged_progress() as show:
        panel = Panel(book, recording)
        for number, name in enumerate(due):
            show("asking the models", number, len(due))
            if not desk.instruments[name].market.priced_at:
                folder.failures.append(f"{base_of(name)} has had no price for a month; check that it is still listed")
                continue
            figures, texts = inputs.about(desk, name)
            session.take(figures)
            session.take(texts)
            panel.vote(session, name, verdicts_since(session.journal, today, name))
        return recording.paid()


def _is_run_behind(session: AskSession, path: Path) -> bool:
    """Return whether the run's files lack journal records, as after Ctrl-C."""
    return not (path / LOG / SUMS).is_file() or sum(RunDir(path).counts(JOURNAL).values()) < session.seq


def _result(
    session: AskSession, folder: AskFolder, book: Book, chosen: Sequence[str], today: int, bill: Decimal
) -> Opinions:
    before_today = sum(record.observed_at < today for record in session.journal)
    answered = {name: verdicts_since(session.journal, today, name) for name in chosen}
    symbols = [opinion_on(session, name, todays, before_today) for name, todays in answered.items() if todays]
    refused = [f"the book has not taken an input: {each}" for each in session.refusals()]
    records = TrackRecords(session.history())
    models = dict.fromkeys([*book.asked, *(vote.model for each in symbols for vote in each.votes)])
    return Opinions(
        folder=str(folder.file.parent),
        currency=book.currency,
        symbols=symbols,
        records={model: records.of(model) for model in models},
        horizon_days=horizon_days(book),
        stake=stake_of(book),
        bill_usd=bill,
        problems=[*folder.failures, *folder.warnings, *refused, *_failed_models(symbols)],
    )


def _failed_models(symbols: Sequence[SymbolOpinion]) -> Iterator[str]:
    """Yield one sentence for each model that has failed, with its first reason."""
    failed: dict[str, dict[str, str]] = {}
    for each in symbols:
        for vote in (vote for vote in each.votes if vote.action is None):
            failed.setdefault(vote.model, {})[each.symbol] = vote.reason
    for model, reasons in failed.items():
        reason = printable(next(iter(reasons.values())))
        yield f"{model} has not answered on {', '.join(reasons)} ({reason}); asking again repeats only those"


def _print(found: Opinions) -> None:
    for opinion in found.symbols:
        heading, *lines = symbol_lines(opinion, found)
        emphasize(heading)
        say(*lines, "")

    headings, *rows = record_rows(found.records)
    print_table(headings, rows, f"Record of each model in {found.folder}, in {found.currency}")
    say(*(line for note in record_notes(found) for line in wrap(note, WIDTH)), "")

    bill = f"This cost {dollars(found.bill_usd)}." if found.bill_usd else "This cost nothing."
    say(f"{bill} No order was sent.")
    for vote in [vote for each in found.symbols for vote in each.votes][:1]:
        command = shlex.join(["quorum", "why", vote.verdict[:8], "--run", found.folder])
        say(f"The whole question and answer: {command}")
