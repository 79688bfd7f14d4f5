"""`quorum data sql`: queries a lake or a run with SQL."""

from __future__ import annotations

import sys
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.interrupt import INTERRUPTED
from quorum.schemas.errors import QueryError

if TYPE_CHECKING:
    from quorum.connectors.query.database import Database


def sql(
    statement: Annotated[str, typer.Argument(help="One read-only statement; - reads it from standard input.")] = "",
    lake: Annotated[str, typer.Option(help="Folder or s3://BUCKET/PREFIX of a lake.", metavar="WHERE")] = "",
    run: Annotated[Path | None, typer.Option(help="Folder of a run.", metavar="RUN")] = None,
    query: Annotated[str, typer.Option(help="Run a built-in query by name; `list` shows them.")] = "",
    form: Annotated[
        Literal["table", "csv", "json", "parquet"], typer.Option("--format", help="json: one object per line.")
    ] = "table",
    out: Annotated[Path | None, typer.Option(help="Output file. Default: standard output.")] = None,
    limit: Annotated[int, typer.Option(min=1, help="Maximum number of rows in a table.")] = 200,
) -> None:
    """Query a lake or a run with read-only SQL (DuckDB).

    Every topic and every event type is a view. `show tables` lists the views, `describe order_filled` the columns of
    one. Times are in ns; utc(observed_at) makes a timestamp. On a lake, filter by year, month, day and hour, or by
    observed_at, to read only those hours.

    Example: quorum data sql "select key, count(*) from trade_ticked group by key" --lake s3://bucket/lake

    Example: quorum data sql --query slippage --run runs/btc
    """
    from quorum.connectors.query.worked import WORKED

    if query == "list":
        for name, worked in WORKED.items():
            sys.stdout.write(f"{name:<10} {worked.about}\n")
        return
    text = _statement(statement, query)
    if bool(lake) == bool(run):
        raise QueryError("choose what to query: set either --lake or --run")
    if form == "parquet" and out is None:
        raise QueryError("Parquet needs an output file; add --out FILE")
    from quorum.cli.data.rows import write

    try:
        with _opened(lake, run, text) as database:
            write(database.run(text), form, out, limit)
    except KeyboardInterrupt:
        sys.stderr.write("quorum: interrupted\n")
        raise typer.Exit(INTERRUPTED) from None


def _statement(statement: str, query: str) -> str:
    from quorum.connectors.query.worked import WORKED

    if bool(statement) == bool(query):
        raise QueryError('enter either a statement or --query NAME, as in `quorum data sql "select ..."`')
    if query and query not in WORKED:
        close = get_close_matches(query, WORKED, n=1, cutoff=0.5)
        hint = f"did you mean {close[0]}?" if close else f"the built-in queries are {', '.join(WORKED)}"
        raise QueryError(f"there is no built-in query {query!r}; {hint}")
    return WORKED[query].sql if query else sys.stdin.read() if statement == "-" else statement


def _opened(lake: str, run: Path | None, text: str) -> Database:
    from quorum.connectors.query.database import lake_database, run_database
    from quorum.connectors.store.opening import open_store

    return run_database(run) if run is not None else lake_database(open_store(lake), text)
