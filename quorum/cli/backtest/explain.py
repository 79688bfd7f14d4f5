"""`quorum explain`: where a run's profit came from, what frictions and voters did to it, and whether it is luck."""

import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.backtest.compare import print_comparison_table
from quorum.cli.options import AsJson, LakeBook, ignore_options, refuse_options
from quorum.cli.printing import emphasize, print_caveats, print_columns, print_json, print_table, say
from quorum.display.choices import one_of
from quorum.schemas.errors import BookError, QuorumError

if TYPE_CHECKING:
    from quorum.lake.reading.session import ExportedSession
    from quorum.replay.frictions.table import Frictions
    from quorum.reports.league.shares import VoterShares
    from quorum.reports.luck.significance import Significance
    from quorum.reports.pages.attribution import Attribution
    from quorum.reports.pages.voter_earnings import VoterEarnings

BAR_CHARS = 10
_BY = typer.Option(
    help="Split the profit only by source, model, instrument, regime, side, holding or hour. Repeatable."
)
_CODE = typer.Option(
    metavar="FILE",
    help="Your own copy of a Python file that the run used, if it is not trusted here. The frictions need it.",
)
_SILENT = typer.Option(metavar="VOTER", help="With --orders: treat this other voter as abstaining. Repeatable.")


def explain(
    ctx: typer.Context,
    source: Annotated[str, typer.Argument(metavar="RUN|SWEEP|LAKE", help="A run, a sweep, or a live session's lake.")],
    book: LakeBook = "",
    by: Annotated[list[str] | None, _BY] = None,
    other_trials: Annotated[
        int, typer.Option(help="Number of backtests on this data that you ran outside Quorum, for the test of luck.")
    ] = 0,
    frictions: Annotated[
        bool, typer.Option(help="Repeat the backtest to measure what fees, slippage and other frictions cost.")
    ] = True,
    code: Annotated[list[Path] | None, _CODE] = None,
    voters: Annotated[
        bool, typer.Option("--voters", help="Also show what each voter contributed to the profit, net of its cost.")
    ] = False,
    orders: Annotated[str, typer.Option(metavar="VOTER", help="List only the orders that this voter changed.")] = "",
    silent: Annotated[list[str] | None, _SILENT] = None,
    archive: Annotated[str | None, typer.Option(help="Where the run's market data is now, if it has moved.")] = None,
    workers: Annotated[
        int, typer.Option(min=1, help="With --voters: number of processes. Each loads the whole archive.")
    ] = 1,
    keep: Annotated[
        bool, typer.Option(help="With --voters: save the voters' contributions in the run and its report.")
    ] = True,
    notes: Annotated[
        bool, typer.Option("--notes", help="Show only the warnings, assumptions and notes, but all of them.")
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Show where a run's profit came from, and whether it is luck.

    The first table starts from the return without any frictions. It then shows how much was lost or gained through
    rounding to lots, fees, spread and slippage, delay, limits, breakers and the models' votes. This takes up to 8
    backtests, and calls no model.

    The profit is then split into market, timing, sizing and execution, and by model, instrument, regime, side, holding
    time and hour, where the trades differ in these. Each table adds up to the change in equity.

    The more backtests you run on the same data, the better the best one looks by chance alone. Quorum therefore counts
    your backtests, in a file that QUORUM_TRIAL_LOG can name. It compares the run, or the best row of a sweep, with what
    that many attempts would find by luck. The return of simply holding the market does not count as skill.

    --voters shows what each voter contributed. The run is repeated with every subset of the voters, which is 8
    backtests for 3 voters. A voter's contribution is the profit that it adds on average (its Shapley value). The run's
    recorded answers are reused, so this costs no money. For a live book or a folder of `quorum ask`, it divides the
    profit of following the vote.

    Example: quorum explain runs/btc --by source --voters

    Example: quorum explain runs/btc-sweep
    """
    from quorum.lake.reading.source import open_source
    from quorum.reports.pages.choice import read_choice
    from quorum.runs.rundir import BOOK, REPLAYED

    folder, session = ctx.with_resource(open_source(source, book))
    if notes:
        _print_notes(folder, as_json=as_json)
        return
    is_run = (folder / BOOK).is_file()
    is_live = is_run and not (folder / REPLAYED).is_file()
    if session or (is_live and voters):
        mode = "a live session, whose fills no replay can change"
        refuse_options(ctx, mode, "orders")
        ignore_options(ctx, mode, "code", "archive", "workers", "keep")
        code = None
        archive = None
    if orders:
        ignore_options(ctx, "--orders", "by", "other_trials", "frictions", "code", "workers", "keep")
        _print_orders(folder, orders, silent or [], archive, as_json)
        return
    _refuse_without_orders(silent)
    choice = read_choice(folder)
    if not is_run:
        ignore_options(ctx, "a sweep, which keeps no logs", "by", "voters", "frictions", "code", "archive")
        by = None
        voters = False
    if not voters:
        ignore_options(ctx, "an explanation without --voters", "workers", "keep")
    frictions = frictions and is_run and not by
    if not frictions:
        ignore_options(ctx, "an explanation without the frictions", "code", *(() if voters else ("archive",)))
    significance = choice.significance(other_trials)
    keys = _tables(by or [])
    earned = _earnings(folder, archive, workers, keep, is_live=is_live) if voters else None
    steps, obstacle = _frictions(folder, session, archive, code or []) if frictions else (None, None)
    profit = _attribution(folder, keys, is_whole=as_json, is_itemized=steps is None) if is_run else None
    if as_json:
        tables = {"frictions": steps, "why_no_frictions": obstacle, "profit": profit, "voters": earned}
        print_json({"judged": choice.chosen.name, **tables, "luck": significance})
        return
    _print_frictions(steps, obstacle)
    if profit:
        _print_profit(profit)
    if earned:
        _print_earnings(earned, folder if keep else None)
    _print_luck(significance, choice.chosen.name, profit.notes if profit else [])


def _refuse_without_orders(silent: list[str] | None) -> None:
    if silent:
        raise BookError("--silent selects the other voters for --orders; add --orders VOTER")


def _print_notes(folder: Path, *, as_json: bool) -> None:
    """Print all that a result has to say beside its figures. It reads only the summary."""
    from quorum.reports.pages.tear_sheet import read_remarks

    remarks = read_remarks(folder)
    if as_json:
        print_json(remarks)
        return
    print_caveats((*remarks.caveats, *remarks.other_caveats))
    say(*filter(None, (remarks.assumed, *remarks.assumptions)))


def _frictions(
    run: Path, session: ExportedSession | None, archive: str | None, code: list[Path]
) -> tuple[Frictions | None, str | None]:
    """Return the frictions, or else why the run cannot be replayed. The other tables need only its log."""
    from quorum.connectors.store.protocol import place_of
    from quorum.display.console import counted_progress
    from quorum.replay.frictions.table import frictions_of
    from quorum.reports.pages.compare import Finished
    from quorum.strategies.host.loading import is_function
    from quorum.strategies.runtime import UntrustedError
    from quorum.user_code.consent import admitted

    if session:
        command = f"quorum compare {session.lake.where} --book {session.lake.book}"
        return None, f"this is a live session; `{command}` shows what it lost against its backtest"
    named = admitted(code)
    try:
        with counted_progress("replays") as on_progress, redirect_stdout(sys.stderr):  # a strategy may print
            return frictions_of(Finished.read(run), place_of(archive) if archive else None, named, on_progress), None
    except UntrustedError as error:
        if is_function(error.untrusted):
            return None, "the strategy was a function in a notebook; call `run.frictions()` there"
        return None, f"they would run {error.untrusted}; name your copy of that version with --code FILE"
    except QuorumError as error:
        return None, "; ".join([str(error), *getattr(error, "__notes__", ())])


def _print_frictions(found: Frictions | None, obstacle: str | None) -> None:
    if found:
        print_comparison_table(found.table())
    elif obstacle:
        say(f"The frictions cannot be shown: {obstacle}.")


def _tables(by: list[str]) -> list[str]:
    from quorum.reports.pages.attribution import TITLES

    return [one_of(TITLES, key, "table") for key in by]


def _attribution(run: Path, keys: list[str], *, is_whole: bool, is_itemized: bool) -> Attribution:
    """Split a run's profit. With `is_whole`, tables and rows that say nothing are kept, for a program to read."""
    from msgspec.structs import replace

    from quorum.reports.pages.attribution import attribute, informative
    from quorum.reports.pages.compare import Finished

    finished = Finished.read(run)
    found = attribute(finished.results())
    if is_whole:
        found = replace(found, by={key: found.by[key] for key in keys or found.by})
    else:
        found = informative(found, keys, is_itemized=is_itemized)
    return replace(found, notes=[*finished.caveats, *found.notes])


def _print_profit(found: Attribution) -> None:
    from rich.text import Text

    from quorum.display.formats import signed
    from quorum.reports.pages.attribution import TITLES

    rows: list[tuple[str | Text, ...]] = []
    for key, parts in found.by.items():
        rows.append((Text(TITLES[key], "bold"),))
        most = max((abs(part.pnl) for part in parts), default=0) or 1
        for part in parts:
            length = round(BAR_CHARS * part.pnl / most)
            bar = f"{'█' * -length:>{BAR_CHARS}}│{'█' * length}"
            rows.append((f"  {part.name}", f"{part.trades:,}" if part.trades else "", signed(part.pnl), bar))
        rows.append(())
    if rows:
        total = Text("Each adds up to", "bold"), "", signed(found.profit)
        print_table(("", "Trades", found.currency), [*rows, total])
    say(*found.notes, "")


def _print_luck(significance: Significance, judged: str, already_printed: list[str]) -> None:
    from quorum.reports.luck.significance import LIMITS, explained

    emphasize(significance.sentence)
    say(f"Judged: {judged}")
    print_caveats(caveat for caveat in significance.caveats if caveat not in already_printed)
    if significance.figures:
        print_table((), explained(significance))
        say(LIMITS)


def _earnings(
    run: Path, archive: str | None, workers: int, keep: bool, *, is_live: bool
) -> VoterEarnings | VoterShares:
    """Replay every coalition of a backtest's voters with a progress bar. With `keep`, add the result to the run."""
    from quorum.connectors.store.protocol import place_of
    from quorum.display.console import counted_progress
    from quorum.reports.league.shares import shares_of
    from quorum.reports.pages.compare import Finished
    from quorum.reports.pages.voter_earnings import keep_earnings
    from quorum.research.earnings.shares import earnings_of
    from quorum.runs.rundir import RunDir

    if is_live:
        return shares_of(RunDir(run))
    with counted_progress("replays") as on_progress:
        found = earnings_of(Finished.read(run), place_of(archive) if archive else None, workers, on_progress)
    if keep:
        keep_earnings(found, run)
    return found


def _print_earnings(found: VoterEarnings | VoterShares, kept_in: Path | None) -> None:
    """Print each voter's share, bill and net, and where to find the orders behind them."""
    from quorum.cli.league_tables import print_shares
    from quorum.reports.league.shares import VoterShares
    from quorum.runs.rundir import EARNINGS, REPORT

    if isinstance(found, VoterShares):
        print_shares(found)
        return
    print_comparison_table(found.table())
    kept = f" or open {kept_in / (REPORT if (kept_in / REPORT).is_file() else EARNINGS)}" if kept_in else ""
    say(f"For the orders behind each share, use --orders VOTER{kept}", "")


def _print_orders(run: Path, voter: str, silent: list[str], archive: str | None, as_json: bool) -> None:
    """Print the orders that a voter changed."""
    from quorum.connectors.store.protocol import place_of
    from quorum.display.console import counted_progress
    from quorum.reports.pages.compare import Finished
    from quorum.reports.pages.voter_earnings import ORDER_HEADINGS
    from quorum.research.earnings.shares import step_of

    with counted_progress("replays") as on_progress:
        step = step_of(Finished.read(run), voter, silent, place_of(archive) if archive else None, on_progress)
    if as_json:
        print_json(step)
        return
    if step.orders:
        print_columns([ORDER_HEADINGS, *(order.cells() for order in step.orders)])
    say(step.sentence)
