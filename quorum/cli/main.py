"""The `quorum` command: prints errors as one sentence and sets the exit code."""

import atexit
import errno
import faulthandler
import os
import sys
from difflib import get_close_matches
from typing import Annotated, NoReturn

import typer

from quorum.cli.command_suggestions import OPTION_GUESSES
from quorum.cli.commands import RootGroup
from quorum.display.output import guard_output
from quorum.runtime.allowance import COMMAND
from quorum.runtime.crashes import CRASHED, CRASHES, watch_threads
from quorum.runtime.environment import is_job
from quorum.runtime.garbage_collection import freeze
from quorum.runtime.kafka_exit import exit_before_teardown
from quorum.schemas.errors import KafkaError, QuorumError
from quorum.schemas.logins import without_logins

HELP = """Backtest and trade a strategy on which language models vote. Start with `quorum demo`.

A book is a YAML file that says what to trade, with which strategy, models and limits. An archive is a folder of
imported market data and news. A run is the folder of results that a backtest writes.

\b
Then, on your own data:
  quorum import bars btc.csv --instrument BTC/USD@kraken --into archive
  quorum new btc.yaml --archive archive
  quorum replay btc.yaml
"""

app = typer.Typer(
    name="quorum",
    cls=RootGroup,
    help=HELP,
    epilog="Add --help to a command for its options and examples. `quorum new docs` writes the docs into docs/.",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
    context_settings={"help_option_names": ["--help", "-h"], "max_content_width": 120},
)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        from quorum.replay.code_version import this_software
        from quorum.replay.commit import this_commit

        typer.echo(f"{this_software()}, commit {this_commit() or 'unknown'}")
        raise typer.Exit


@app.callback()
def _options(
    _version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the release and exit.")
    ] = False,
) -> None:
    pass


_UNWRITABLE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
_STDERR = 2


def run() -> None:
    """Run the command line as this process's whole program."""
    with exit_before_teardown():
        run_command()


def run_command() -> None:
    """Run the command in `sys.argv`, and raise SystemExit. A user's mistake prints one sentence, not a traceback."""
    faulthandler.enable(_STDERR)  # a crash in native code would otherwise leave no trace
    guard_output()
    atexit.register(freeze)
    watch_threads()
    COMMAND.reset()
    COMMAND.open()
    try:
        _dispatch()
    except SystemExit as ending:
        if CRASHES and not ending.code:
            _exit_with_error(f"{', '.join(sorted(CRASHES))} crashed or was killed earlier; see the log", CRASHED)
        raise
    except QuorumError as error:
        _exit_with_error("; ".join([str(error), *getattr(error, "__notes__", ())]), error.exit_code)
    except ModuleNotFoundError as error:
        from quorum.connectors.extras import EXTRA_OF, missing_package

        module = (error.name or "").partition(".")[0]
        if module not in EXTRA_OF:
            raise
        missing = missing_package(QuorumError, module)
        _exit_with_error(str(missing), missing.exit_code, missing)
    except OSError as error:
        if error.filename is None and error.errno not in _UNWRITABLE:
            raise
        _exit_with_error(f"{error.filename or 'output'}: {error.strerror}", QuorumError.exit_code)
    except Exception as error:
        reason = refused_by_kafka(error)
        if not reason:
            raise
        _exit_with_error(f"Kafka: {reason}; see the QUORUM_KAFKA_* settings", KafkaError.exit_code)


def _dispatch() -> NoReturn:
    """Run the command that the arguments name, and exit with its code."""
    try:
        sys.exit(app(prog_name="quorum", standalone_mode=False) or 0)
    except typer.TyperException as error:
        _exit_with_usage_error(error)
    except typer.Abort:
        _exit_with_error("no answer was given, so nothing was done", 1)
    except Exception as error:
        from quorum.strategies.host.errors import StrategyAnswerError, own_traceback

        if isinstance(error, QuorumError) or not (traceback := own_traceback(error)):
            raise
        sys.stderr.write(traceback)
        sys.exit(StrategyAnswerError.exit_code)


def _exit_with_usage_error(error: typer.TyperException) -> NoReturn:
    """Print the parser's complaint, then exit. typer exports no class for each kind, so they are told by content."""
    ctx: typer.Context | None = getattr(error, "ctx", None)
    if ctx and error.format_message() == ctx.get_help():  # a group was called without a command
        typer.echo(error.format_message(), err=True)
        sys.exit(error.exit_code)
    _exit_with_error(_usage_sentence(error, ctx), error.exit_code)


def _usage_sentence(error: typer.TyperException, ctx: typer.Context | None) -> str:
    """Return the parser's complaint as one sentence that says what to do."""
    command = ctx.command_path if ctx else "quorum"
    if hasattr(error, "option_name") and hasattr(error, "possibilities"):  # an unknown option
        known = [name for each in ctx.command.params for name in each.opts] if ctx else []
        return f"`{command}` has no option {error.option_name}; {_instead_of(error.option_name, known, command)}"
    message = " ".join(error.format_message().split()).rstrip(".")
    message = message.replace(". Choose from:", ", one of").replace("Value error, ", "")
    if "unexpected extra argument" in message:
        message += _about_a_stray_setting(message)
    return f"{message[:1].lower()}{message[1:]}" + (f"; see `{command} --help`" if ctx else "")


def _about_a_stray_setting(complaint: str) -> str:
    """Return a hint if an extra argument may be a setting or a part of one, and otherwise an empty string."""
    if "--vary" in sys.argv:
        return "; write the values without spaces, as PATH=A,B,C, and repeat the option for each setting"
    if "--set" in sys.argv:
        return "; write a setting without spaces, as PATH=VALUE, and repeat the option for each"
    return "; put --set before a setting" if "=" in complaint else ""


def _instead_of(option: str, known: list[str], command: str) -> str:
    """Return what to write in place of an unknown option."""
    guess = OPTION_GUESSES.get(option)
    if guess in known:
        return f"did you mean {guess}?"

    # Without the dashes, which would make any two short names look alike.
    name = option.lstrip("-")
    names = {each.lstrip("-"): each for each in known}
    close = get_close_matches(name, names, n=1, cutoff=0.7)
    if close:
        return f"did you mean {names[close[0]]}?"
    if "--set" in known:
        return f"change a setting with --set PATH=VALUE, or see `{command} --help`"
    return f"see `{command} --help`"


def _exit_with_error(sentence: str, exit_code: int, error: QuorumError | None = None) -> NoReturn:
    """Print the sentence on one line of standard error, then exit. By default, `error` is the one being handled."""
    try:
        sys.stdout.flush()
    except OSError:  # the disk is full; the interpreter would flush again at exit, and complain
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    line = without_logins(" ".join(sentence.splitlines()))
    sys.stderr.write(f"quorum: {line}\n")
    if is_job():
        from quorum.cli.ways_out import record_of
        from quorum.runtime.job_records import send

        send(record_of(line, error or sys.exception()))
    sys.exit(exit_code)


def refused_by_kafka(error: Exception) -> str:
    """Return the message of a Kafka client's error, or "" for any other error, without importing the client."""
    client = sys.modules.get("confluent_kafka")
    return error.args[0].str() if client is not None and isinstance(error, client.KafkaException) else ""
