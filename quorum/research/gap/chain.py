"""Splits the difference between a live session and its backtest by a chain of replays that each change one thing.

The first replay is the backtest, and the last must repeat the session's orders and accounts. Each amount is the
difference between two neighbors, so the amounts add up exactly. docs/results.md explains the steps and their
limits.
"""

from collections.abc import Collection, Iterator, Mapping
from decimal import Decimal, localcontext
from pathlib import Path

import msgspec
from msgspec.structs import replace

from quorum.archive.reader.files import Place
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.replay.difference.rerun import OnProgress, rerun_steps
from quorum.research.gap.account import Changed, ReplayAccount, changes
from quorum.research.gap.host import GapHost
from quorum.research.gap.incidents import Incident, incidents
from quorum.research.gap.inputs import GapInputs, Voters
from quorum.research.gap.session import PARTS, ComparedData, GapStep, LiveSession
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.code import Code
from quorum.schemas.errors import DivergedError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderRejected
from quorum.strategies.runtime import live


class GapLink(msgspec.Struct, frozen=True):
    """One step from a backtest towards its live session, with the change in profit that it causes."""

    name: str
    label: str
    amount: Decimal
    profit: Decimal
    """Profit of this step's replay."""
    orders: list[Changed]
    """Their amounts add up to the step's."""
    filled: tuple[int, int]
    """Number of orders with a fill, before and after this step."""


class GapCause(msgspec.Struct, frozen=True):
    """One cause of the difference in profit between live trading and its backtest. It is negative if live did worse."""

    amount: Decimal
    steps: list[GapLink]


class Gap(msgspec.Struct, frozen=True, kw_only=True):
    """The difference between a live session and its backtest, by cause.

    Profits are after costs and exclude deposits. Times are in ns.
    """

    book: str
    currency: str
    capital: Decimal
    start: int
    end: int
    backtest: Decimal
    live: Decimal
    gap: Decimal
    parts: dict[str, GapCause]
    market_events: ComparedData | None
    """Null without a reference archive; the data part is then not measured."""
    incidents: list[Incident]
    caveats: list[str]


def split_gap(
    run: Path,
    archive: Place | None = None,
    code: Collection[Code] = (),
    on_progress: OnProgress = lambda _done, _all: None,
) -> Gap:
    """Break down the difference in profit between a live session and its backtest by cause, such as fees or delays.

    `run` is the folder of the exported session. The backtest reads `archive`, or else the session's own market data.
    The book's Python files run only if they are trusted or among `code`. Raises QuorumError.
    """
    session = LiveSession(run)
    inputs = GapInputs(session, archive)
    voters = Voters(session)
    load = live(code)

    def replay(_without: GapStep | None, setup: GapStep) -> ReplayAccount:
        return GapHost(session, inputs, voters, load, setup).account()

    with localcontext(CONTEXT):
        # The session itself is replayed first, because that can fail, and finds the clock's delays for the others.
        real = replay(None, GapStep.REPORTS)
        if not _repeats(session, real):
            raise DivergedError(
                f"{run}: this version of Quorum does not repeat the session's orders and accounts;"
                " `quorum audit RUN` shows the first difference, or the release to use"
            )
        accounts = {GapStep.REPORTS: real}
        for step, before, _ in rerun_steps(list(GapStep)[1:], _setups(session, inputs), real, replay, on_progress):
            accounts[GapStep(step - 1)] = before

        backtest = accounts[GapStep.BACKTEST].profit
        return Gap(
            book=session.book.name,
            currency=session.book.currency,
            capital=session.book.cash,
            start=session.start,
            end=session.end,
            backtest=backtest,
            live=real.profit,
            gap=plain(real.profit - backtest),
            parts={name: _part(steps, session, accounts) for name, steps in PARTS.items()},
            market_events=inputs.compared,
            incidents=incidents(session, inputs.market(GapStep.BACKTEST).frame if archive else None),
            caveats=[*_of_inputs(session, inputs.compared, voters), *_of_accounts(accounts)],
        )


def _setups(session: LiveSession, inputs: GapInputs) -> list[GapStep]:
    """Return what to replay for each step: the step itself, or the last one before it that changes something."""
    asks = any(book.analysts.models for book in session.books.values())
    needed = {
        GapStep.DATA: inputs.compared is not None,
        GapStep.COMMANDS: GapStep.COMMANDS in map(inputs.first_step, session.entries),
        GapStep.VERDICTS: asks,
        GapStep.VERDICT_DELAYS: asks or any(book.strategy.is_hosted for book in session.books.values()),
        GapStep.FUNDING: session.has_real_funding,
        GapStep.REJECTIONS: bool(session.journaled(OrderRejected)),
    }
    setups: list[GapStep] = []
    for step in GapStep:
        setups.append(step if needed.get(step, True) else setups[-1])
    return setups


def _repeats(session: LiveSession, account: ReplayAccount) -> bool:
    positions = {each.instrument: each for each in session.derived(PositionChanged)}
    logged: list[Event] = [*session.orders, *positions.values()]
    replayed: list[Event] = [*account.orders.values(), *account.positions.values()]
    return [replace(each, seq=0) for each in logged] == [replace(each, seq=0) for each in replayed]


def _part(steps: Mapping[GapStep, str], session: LiveSession, accounts: Mapping[GapStep, ReplayAccount]) -> GapCause:
    units = {name: unit for step in GapStep for name, unit in accounts[step].units.items()}
    links = []
    for step, label in steps.items():
        before = accounts[GapStep(step - 1)]
        after = accounts[step]
        orders = changes(before, after, units, session.book.features.bar_s * NS_PER_S, session.end)
        amount = plain(after.profit - before.profit)
        filled = (before.filled(), after.filled())
        links.append(GapLink(step.name.lower(), label, amount, after.profit, orders, filled))
    return GapCause(plain(sum((link.amount for link in links), ZERO)), links)


def _of_inputs(session: LiveSession, compared: ComparedData | None, voters: Voters) -> Iterator[str]:
    if compared is None:
        yield "Missing and late data are not measured: the backtest read the session's own data. Add --archive."
    elif compared.only_live:
        yield (
            f"The archive lacks {compared.only_live:,} of the session's market events, or has them under other ids."
            " They count as data, and so do their delays."
        )
    if borrowed := max(voters.borrowed.values(), default=0):
        yield (
            f"Up to {borrowed:,} questions per replay got an outside model's live answer to a different prompt."
            " How the model would have reacted to the difference is not measured."
        )
    if unanswered := max(voters.unanswered.values(), default=0):
        yield (
            f"Up to {unanswered:,} questions per replay have no answer, because the outside model failed or was not"
            " asked live. They count as HOLD in the backtest too, so their cost is not measured."
        )
    if any(book.strategy.rule == "external" for book in session.books.values()):
        yield "Every replay uses the targets that another program sent live. They cannot react to other data or fills."


def _of_accounts(accounts: Mapping[GapStep, ReplayAccount]) -> Iterator[str]:
    ended = accounts[GapStep.REPORTS]
    if failed := [step.name.lower() for step in GapStep if accounts[step].has_rule_failed]:
        yield f"The book's rule failed, and gave no more signals, in these replays: {', '.join(failed)}."
    if refused := {command for account in accounts.values() for command in account.refused} - ended.refused:
        yield (
            f"Some replays refused {len(refused):,} of the commands that the session followed, because their state"
            " differed. The effect shows in the step from which they are followed, not under decisions."
        )
    if ended.profit != accounts[GapStep.REJECTIONS].profit:
        yield (
            "The last step of fills is not split further: partial and missed fills, stops that triggered at other"
            " times, liquidations, outside trades, and delays that the reports do not show."
        )
    ends = accounts[GapStep.BACKTEST], ended
    if held := sorted({name for account in ends for name, each in account.positions.items() if each.quantity}):
        yield f"Open positions count at the last price, without the cost of closing them: {', '.join(held)}."
