"""Writes query results as a table, CSV, JSON or Parquet; on a terminal, control characters are escaped."""

import json  # orjson cannot write NaN or DuckDB's 128-bit integers
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import IO, Any, Literal

import pyarrow as pa
import pyarrow.parquet as pq

from quorum.cli.printing import print_table
from quorum.display.csv_writer import Number, write_rows
from quorum.display.output import data_output
from quorum.files.overwriting import output_file
from quorum.lake.sql.database import QueryResult
from quorum.schemas.errors import ArchiveError

CELL_CHARS = 120
"""Maximum length of a table cell, in characters; other formats truncate nothing."""


def write(
    answer: QueryResult, form: Literal["table", "csv", "json", "parquet"], out: Path | None, limit: int, recipe: str
) -> None:
    """Write a SQL query's result to the file `out`, or else to standard output. Raises ArchiveError if that fails.

    `limit` caps the rows of the format `table` only. `recipe` is the query with its source; see `output_file`.
    """
    try:
        if out is None:
            _FORMS[form](answer, data_output(), limit)
            return
        with output_file(out, recipe) as part:
            if form == "parquet":
                _parquet(answer, str(part))
                return
            with part.open("w", encoding="utf-8", newline="") as stream:
                _FORMS[form](answer, stream, limit)
    except (OSError, pa.ArrowException) as error:
        if isinstance(error, BrokenPipeError):
            raise
        raise ArchiveError(f"{out or 'standard output'}: cannot be written: {error}") from None


def _table(answer: QueryResult, stream: IO[str], limit: int) -> None:
    rows = list(answer.first(limit + 1))
    print_table(answer.names, (list(map(_cell, row)) for row in rows[:limit]), file=stream)
    more = "; there are more: use --limit N, or --format csv for all" if len(rows) > limit else ""
    shown = min(len(rows), limit)
    stream.write(f"{shown:,} row{'' if shown == 1 else 's'}{more}\n")


def _cell(value: object) -> str:
    text = "" if value is None else str(_plain(value))
    shown = "".join(each if each.isprintable() else " " for each in text)
    return shown if len(shown) <= CELL_CHARS else f"{shown[: CELL_CHARS - 1]}…"


def _csv(answer: QueryResult, stream: IO[str], _: int) -> None:
    write_rows(stream, answer.names, (list(map(_plain, row)) for row in answer.rows()))


def _json(answer: QueryResult, stream: IO[str], _: int) -> None:
    for row in answer.rows():
        values = {name: _json_value(value) for name, value in zip(answer.names, row, strict=True)}
        stream.write(json.dumps(values, ensure_ascii=False) + "\n")


_FORMS = {"table": _table, "csv": _csv, "json": _json}


def _parquet(answer: QueryResult, out: str) -> None:
    reader = answer.batches()
    with pq.ParquetWriter(out, reader.schema, compression="zstd") as writer:
        for batch in reader:
            writer.write_batch(batch)


def _plain(value: object) -> object:
    """Return a value in readable form: decimals without trailing zeros, times as ISO 8601."""
    if isinstance(value, Decimal):
        return Number(f"{value.normalize():f}" if value else "0")
    if isinstance(value, datetime):
        return value.isoformat(sep=" ")
    if isinstance(value, (dict, list)):
        return json.dumps(_json_value(value), ensure_ascii=False)
    return value


def _json_value(value: object) -> Any:  # noqa: ANN401 - any JSON value
    if isinstance(value, dict):
        return {str(name): _json_value(each) for name, each in value.items()}
    if isinstance(value, (list, tuple)):
        return [_json_value(each) for each in value]
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, (str, int, float, bool)) or value is None:
        return value
    return str(_plain(value)) if isinstance(value, (Decimal, date)) else str(value)
