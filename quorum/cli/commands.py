"""The top-level commands by panel, and the group that lists, resolves and completes them.

A command's module is imported only when that command is used, so `quorum --help` imports none.
"""

from collections.abc import Iterator
from difflib import get_close_matches
from functools import cache
from importlib import import_module
from typing import Any, NamedTuple, cast

import typer
from typer.core import TyperCommand, TyperGroup

from quorum.cli.command_suggestions import GUESSES
from quorum.cli.spellings import aliases_of
from quorum.schemas.errors import QuorumError

type Command = TyperCommand | TyperGroup
# typer uses these three in the methods of a group, but does not export their classes.
type Context = Any
type HelpFormatter = Any
type Parameter = Any


class TopCommand(NamedTuple):
    """A top-level command. `target` is `module:name` below `quorum.cli`, of a function or of a `typer.Typer`.

    A function's help ends with its module's `EXAMPLES`, if they are too long for its docstring.
    """

    target: str
    summary: str


PANELS = {
    "Backtest": {
        "demo": TopCommand("backtest.demo:demo", "Watch models vote on news, and be overruled. Needs no key."),
        "new": TopCommand("book.new:new", "Write a starter book, a strategy file, or the examples."),
        "replay": TopCommand(
            "backtest.replay:replay", "Backtest a book, or repeat a run with a change (alias: backtest)."
        ),
        "sweep": TopCommand("backtest.sweep:sweep", "Backtest many settings, and compare the results."),
        "compare": TopCommand(
            "backtest.compare:compare", "Compare a run with another, or a live run with its backtest."
        ),
        "explain": TopCommand(
            "backtest.explain:explain", "Show where a run's profit came from, and whether it is luck."
        ),
        "why": TopCommand("backtest.why:why", "Explain an order, a verdict, or why there was no trade."),
        "audit": TopCommand("backtest.replay:audit", "Repeat a run, and check that it gives the same log."),
        "strategy": TopCommand("book.strategy:commands", "List the built-in rules; check and trust your own."),
    },
    "Data": {
        "import": TopCommand("data.importing:import_", "Import your market data or texts into an archive."),
        "data": TopCommand("data.commands:commands", "Download, check and query data; show event schemas."),
    },
    "Models": {
        "ask": TopCommand("ask.command:ask", "Ask models about stocks or coins today, and see their record."),
        "models": TopCommand(
            "models.commands:commands", "Test, record and train voters; rank them with `quorum arena`."
        ),
    },
    "Live": {
        "paper": TopCommand("live.paper:paper", "Trade one book on live prices with simulated money."),
        "live": TopCommand("live.live:live", "Trade a book as it is written, with real money if it has accounts."),
        "status": TopCommand("live.status:status", "Show state, equity, positions and alerts of running books."),
        "books": TopCommand("live.books:commands", "Start, change, export or retire running books."),
        "control": TopCommand("live.control:commands", "Pause, resume or kill a book; approve what waits for you."),
        "venue": TopCommand("venue.commands:commands", "Simulate an exchange; check or reconcile an account."),
    },
    "Tools": {
        "serve": TopCommand("serve:serve", "Explore runs and live books in a browser, and serve the API."),
        "ops": TopCommand("ops.commands:commands", "Run a deployment: workers, access, alerts, the lake, MCP."),
    },
}
COMMANDS = {name: entry for panel in PANELS.values() for name, entry in panel.items()}
ALIASES = {"backtest": ("replay",), "arena": ("models", "arena")}
ON_LIVE_BOOKS = (
    "status",
    "control",
    "books",
    "why",
    "serve",
    "venue check",
    "models list",
    "models promote",
    "models demote",
    "ops letters",
)
"""The commands and groups that address live books. Each gets the option `--log`."""
_TYPO_LIKENESS = 0.7


class RootGroup(TyperGroup):
    """The `quorum` group. It answers a name that is not a command, at any depth, with the right one."""

    def list_commands(self, ctx: Context) -> list[str]:
        """Return the names in the order of the panels."""
        return list(COMMANDS)

    def get_command(self, ctx: Context, cmd_name: str) -> Command | None:
        """Return a command, importing its module at the first use, or None if there is none of that name."""
        name, *below = ALIASES.get(cmd_name, [cmd_name])
        command = _load(name) if name in COMMANDS else None
        if command and below:
            return _subcommands(command)[below[0]]
        return command

    def resolve_command(self, ctx: Context, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Return the command that `args` start with. Raises QuorumError for an old, guessed or mistyped name."""
        if not ctx.resilient_parsing:
            _check_names(self, ctx, [*ALIASES.get(args[0], args[:1]), *args[1:]])
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: Context, formatter: HelpFormatter) -> None:
        """Write one section per panel."""
        width = max(map(len, COMMANDS))
        for title, panel in PANELS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in panel.items()])

    def format_options(self, ctx: Context, formatter: HelpFormatter) -> None:
        """Write the commands before the options, which matter less."""
        self.format_commands(ctx, formatter)
        with formatter.section("Options"):
            formatter.write_dl([row for each in self.get_params(ctx) if (row := each.get_help_record(ctx))])


@cache
def _load(name: str) -> Command:
    module, _, attribute = COMMANDS[name].target.partition(":")
    loaded = import_module(f"quorum.cli.{module}")
    target = getattr(loaded, attribute)
    parent = typer.Typer(rich_markup_mode=None)
    if isinstance(target, typer.Typer):
        parent.add_typer(target, name=name, no_args_is_help=True)
    else:
        parent.command(name, epilog=getattr(loaded, "EXAMPLES", None))(target)
    command = _subcommands(typer.main.get_group(parent))[name]
    _tidy_help(command)
    for path, leaf in _leaves((name,), command):
        if path[0] in ON_LIVE_BOOKS or " ".join(path) in ON_LIVE_BOOKS:
            leaf.params.append(_log_option())
        _accept_aliases(path, leaf)
    command.short_help = COMMANDS[name].summary  # a shell shows it beside a completion
    return command


def _accept_aliases(path: tuple[str, ...], command: Command) -> None:
    """Let a command's parser read the other spellings of its options."""
    if aliases := aliases_of(path, {option for parameter in command.params for option in parameter.opts}):
        names = {spelling.removeprefix("--"): option.removeprefix("--") for spelling, option in aliases.items()}
        command.context_settings = {**command.context_settings, "token_normalize_func": lambda x: names.get(x, x)}


@cache
def _log_option() -> Parameter:
    """Return the option `--log`. Its value goes to the search for the book, so no command has to pass it on."""
    from quorum.cli.log_search import searching

    def begin_search(ctx: typer.Context, value: str) -> str:
        ctx.with_resource(searching(value))
        return value

    option = typer.Option(
        "",
        metavar="WHERE",
        callback=begin_search,
        expose_value=False,
        help="Use only this log: a book's folder, `kafka`, or kafka:HOST:PORT[/NAMESPACE]. Default: search all.",
    )
    holder = typer.Typer(add_completion=False)
    holder.command()(lambda log=option: log)
    return typer.main.get_command(holder).params[0]


def _subcommands(command: Command) -> dict[str, Command]:
    """Return the commands of a group by name. Any other command has none."""
    if isinstance(command, TyperGroup):
        return cast("dict[str, Command]", command.commands)
    return {}


def _tidy_help(command: Command) -> None:
    """Keep each example on one line, so that it can be copied, and each summary whole in its group's list."""
    paragraphs = (command.help or "").split("\n\n")
    command.short_help = " ".join(paragraphs[0].split())
    command.help = "\n\n".join(
        f"\b\n{' '.join(each.split())}" if each.startswith("Example: ") else each for each in paragraphs
    )
    for each in _subcommands(command).values():
        _tidy_help(each)


def _check_names(root: RootGroup, ctx: Context, args: list[str]) -> None:
    """Raise QuorumError, which names the right command, unless `args` start with the path of one."""
    command: Command | None = root
    depth = 0
    while isinstance(command, TyperGroup) and depth < len(args) and not args[depth].startswith("-"):
        group = command
        command = cast("Command | None", group.get_command(ctx, args[depth]))
        depth = depth + 1
    if isinstance(command, TyperGroup):
        return
    for length in range(min(len(args), depth + 1), depth - (command is None), -1):
        typed = " ".join(args[:length])
        if advice := GUESSES.get(typed):
            raise QuorumError(f"`{typed}` is not a command; {advice}")
    if command is None:
        raise QuorumError(f"`{' '.join(args[:depth])}` is not a command; {_nearest(group, ctx, args[:depth])}")


def _nearest(group: TyperGroup, ctx: Context, words: list[str]) -> str:
    """Return advice on a path whose last word is not in `group`: the closest name there, or that name elsewhere."""
    *parents, word = words
    names = group.list_commands(ctx)
    guessed = {each.split()[-1]: advice for each, advice in GUESSES.items() if each.split()[:-1] == parents}
    aliases = () if parents else ALIASES
    elsewhere = [f"`quorum {' '.join(path)}`" for path in all_commands() if path[-1] == word]
    if elsewhere:
        return f"did you mean {' or '.join(elsewhere)}?"
    for close in get_close_matches(word, [*names, *aliases, *guessed], n=1, cutoff=_TYPO_LIKENESS):
        return guessed.get(close) or f"did you mean `quorum {' '.join([*parents, close])}`?"
    return f"choose from {', '.join(names)}" if parents else "`quorum --help` lists the commands"


def all_commands() -> dict[tuple[str, ...], Command]:
    """Return every command that is not a group by its path, in the order of the help. Imports all their modules."""
    return {path: leaf for name in COMMANDS for path, leaf in _leaves((name,), _load(name))}


def _leaves(path: tuple[str, ...], command: Command) -> Iterator[tuple[tuple[str, ...], Command]]:
    if isinstance(command, TyperGroup):
        for name, each in _subcommands(command).items():
            yield from _leaves((*path, name), each)
    else:
        yield path, command
