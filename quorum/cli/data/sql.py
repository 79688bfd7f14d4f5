"""`quorum data sql`: queries a lake or a run with SQL."""

import sys
from pathlib import Path
from typing import Annotated, Literal

import typer

from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import interruptible, print_columns
from quorum.display.choices import one_of
from quorum.schemas.errors import QueryError


def sql(
    statement: Annotated[
        str, typer.Argument(help="One read-only SQL statement. Pass - to read it from standard input.")
    ] = "",
    lake: Annotated[str, typer.Option(help="Folder or s3://BUCKET/PREFIX of a lake.", metavar="WHERE")] = "",
    run: Annotated[Path | None, typer.Option(help="Folder of a run.", metavar="RUN")] = None,
    query: Annotated[str, typer.Option(help="Run the built-in query of this name. `list` shows their names.")] = "",
    form: Annotated[
        Literal["table", "csv", "json", "parquet"],
        typer.Option("--format", help="Output format. `json` writes one object per line."),
    ] = "table",
    out: Annotated[Path | None, typer.Option(help="Output file. Default: standard output.")] = None,
    force: Force = False,
    limit: Annotated[int, typer.Option(min=1, help="Maximum number of rows to show in a table.")] = 200,
) -> None:
    """Query a lake or a run with read-only SQL (DuckDB).

    Every topic and every event type is a view. `show tables` lists the views, and `describe order_filled` lists a
    view's columns. Times are nanoseconds since 1970, which utc(observed_at) converts to a timestamp. A query on a lake
    is faster if it filters by observed_at, or by year, month, day and hour, because only those hours are read.

    Example: quorum data sql "select key, count(*) from trade_ticked group by key" --lake s3://bucket/lake

    Example: quorum data sql --query slippage --run runs/btc
    """
    from quorum.lake.sql.named_queries import QUERIES

    if query == "list":
        print_columns((name, each.about) for name, each in QUERIES.items())
        return
    if bool(statement) == bool(query):
        raise QueryError('enter either a statement or --query NAME, as in `quorum data sql "select ..."`')
    if query:
        statement = QUERIES[one_of(QUERIES, query, "built-in query")].sql
    if bool(lake) == bool(run):
        raise QueryError("choose what to query: set either --lake or --run")
    if form == "parquet" and out is None:
        raise QueryError("Parquet needs an output file; add --out FILE")
    from quorum.cli.data.query_output import write
    from quorum.connectors.store.opening import open_store
    from quorum.lake.sql.database import lake_database, run_database

    text = sys.stdin.read() if statement == "-" else statement
    recipe = f"{text}\n{run.resolve() if run else lake}"
    with (
        users_word(force=force),
        interruptible(),
        run_database(run) if run else lake_database(open_store(lake), text) as database,
    ):
        write(database.run(text), form, out, limit, recipe)
