"""The `quorum` command: registers every command, prints errors as one sentence and sets the exit code."""

from __future__ import annotations

import atexit
import errno
import faulthandler
import gc
import os
import sys
from typing import Annotated, NoReturn

import typer

from quorum.cli import mcp, serve, tokens
from quorum.cli.book import models, new, strategy
from quorum.cli.data import backfill, building, data, importing, lake, project, schema, sql
from quorum.cli.drills import commands as drills
from quorum.cli.experiments import attribution, experiment, gap, imported, ledger, luck, recall
from quorum.cli.learning import boost, model, retrain, train
from quorum.cli.lessons import commands as lessons
from quorum.cli.live import acl, alerts, conformance, control, letters, live, review, status
from quorum.cli.live import books as running
from quorum.cli.output import guard_output
from quorum.cli.replay import calibration, compare, dataset, demo, record, replay, sweep, whatif, why
from quorum.cli.venue import venue
from quorum.crashes import CRASHED, CRASHES, watch_threads
from quorum.schemas.errors import KafkaError, QuorumError

EXIT_CODES = """

Exit codes: 0 success; 1 a check failed (a log diverged, a schema is out of date); 2 bad input, or a file that cannot be
read or written; 3 the cluster did not answer; 4 an agent failed and the book stopped; 8 another executor has taken
over; 70 a part crashed or hung; 130 interrupted. A run that ends early leaves a readable log.
"""

app = typer.Typer(
    name="quorum",
    help="Backtest and trade with language models that vote and rules that decide." + EXIT_CODES,
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        from quorum.replay.software import this_software

        typer.echo(this_software())
        raise typer.Exit


@app.callback()
def _options(
    _version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the release and exit.")
    ] = False,
) -> None:
    pass


demo.register(app)
replay.register(app)
record.register(app)
recall.register(app)
sweep.register(app)
luck.register(app)
experiment.register(app)
compare.register(app)
imported.register(app)
whatif.register(app)
ledger.register(app)
attribution.register(app)
gap.register(app)
why.register(app)
serve.register(app)
tokens.register(app)
mcp.register(app)
dataset.register(app)
train.register(app)
importing.register(app)
backfill.register(app)
data.register(app)
new.register(app)
strategy.register(app)
schema.register(app)
sql.register(app)
project.register(app)
live.register(app)
status.register(app)
venue.register(app)
models.register(app)
model.register(app)
retrain.register(model.commands)
boost.register(train.commands)
calibration.register(models.commands)
running.register(app)
control.register(app)
acl.register(app)
alerts.register(app)
drills.register(app)
review.register(app)
lessons.register(app)
letters.register(app)
conformance.register(app)
lake.register(app)
building.register()


EXTRAS = {
    "aiohttp": "live",
    "aiokafka": "live",
    "anthropic": "models",
    "boto3": "lake",
    "botocore": "lake",
    "ccxt": "feeds",
    "confluent_kafka": "live",
    "duckdb": "lake",
    "fastapi": "web",
    "faust": "live",
    "feedparser": "feeds",
    "gguf": "train",
    "gymnasium": "gym",
    "httpx2": "mcp",
    "huggingface_hub": "train",
    "ib_async": "ib",
    "lightgbm": "boost",
    "mcp": "mcp",
    "mode": "live",
    "openai": "models",
    "optuna": "search",
    "peft": "train",
    "prometheus_client": "live",
    "psycopg": "postgres",
    "pydantic": "web",
    "ray": "ray",
    "starlette": "web",
    "torch": "train",
    "transformers": "train",
    "uvicorn": "web",
    "watchfiles": "feeds",
    "websockets": "web",
}
"""Module to the extra that installs it."""
_UNWRITABLE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
_STDERR = 2


def run() -> None:
    """Run the command line; a user's mistake prints one sentence, not a traceback."""
    faulthandler.enable(_STDERR)  # a crash in native code would otherwise leave no trace
    guard_output()
    atexit.register(_freeze_collector)
    watch_threads()
    try:
        app()
    except SystemExit as ending:
        if CRASHES and not ending.code:
            _exit_with_error(f"{', '.join(sorted(CRASHES))} crashed; please report the traceback in the log", CRASHED)
        raise
    except QuorumError as error:
        _exit_with_error("; ".join([str(error), *getattr(error, "__notes__", ())]), error.exit_code)
    except ModuleNotFoundError as error:
        module = (error.name or "").partition(".")[0]
        extra = EXTRAS.get(module)
        if extra is None:
            raise
        _exit_with_error(f"{module} is not installed; run pip install 'quorum-trading[{extra}]'", QuorumError.exit_code)
    except OSError as error:
        if error.filename is None and error.errno not in _UNWRITABLE:
            raise
        _exit_with_error(f"{error.filename or 'output'}: {error.strerror}", QuorumError.exit_code)
    except Exception as error:
        reason = refused_by_kafka(error)
        if not reason:
            raise
        _exit_with_error(f"Kafka: {reason}; see the QUORUM_KAFKA_* settings", KafkaError.exit_code)


def _exit_with_error(sentence: str, exit_code: int) -> NoReturn:
    """Print the sentence on one line of standard error, then exit."""
    try:
        sys.stdout.flush()
    except OSError:  # the disk is full; the interpreter would flush again at exit, and complain
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    sys.stderr.write(f"quorum: {' '.join(sentence.splitlines())}\n")
    sys.exit(exit_code)


def _freeze_collector() -> None:
    """Freeze the garbage collector, so that the interpreter doesn't search numba's objects for cycles at exit.

    Not with DuckDB or PyTorch's Triton loaded: their bindings would report the frozen objects as leaked.
    """
    if sys.modules.keys().isdisjoint(("duckdb", "triton")):
        gc.freeze()


def refused_by_kafka(error: Exception) -> str:
    """Return the message of a Kafka client's error, or "" for any other error, without importing the client."""
    client = sys.modules.get("confluent_kafka")
    return error.args[0].str() if client is not None and isinstance(error, client.KafkaException) else ""
