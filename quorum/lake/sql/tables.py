"""The tables of a lake: their files, their columns, and the columns encoded in folder names.

Views and DDL are generated from this list, which in turn is based on the catalog of topics.
"""

from itertools import groupby
from typing import NamedTuple

import pyarrow as pa

from quorum.archive.layout import EVENTS, SCHEMAS, TOPIC_FOLDERS, with_optional
from quorum.lake.format import journal
from quorum.lake.format.layout import RECORD_COLUMNS
from quorum.lake.processed.indicators import SCHEMA as INDICATORS
from quorum.lake.processed.sentiment import SCHEMA as SENTIMENT
from quorum.schemas.topics import TOPICS

HOURLY = ("year", "month", "day", "hour")
DAILY = HOURLY[:3]
FOLDER_TYPES = {name: pa.int32() for name in HOURLY} | {"book": pa.string(), "interval": pa.string()}
"""Types of the columns that are encoded in folder names."""
JOURNAL = "journal"


class SqlTable(NamedTuple):
    """An SQL table over the lake's files of one type below one folder."""

    name: str
    folder: str
    """Path in the lake, ending with `/`."""
    kind: str
    """Prefix of the files' names."""
    schema: pa.Schema
    """Columns in the files; a file may lack some of them."""
    folders: tuple[str, ...]
    """Columns encoded in the names of the subfolders, outermost first."""


def _stored(schema: pa.Schema) -> pa.Schema:
    return pa.schema([field.with_type(pa.string()) if field.name == "event" else field for field in schema])


def _raw(topic: str) -> list[SqlTable]:
    kinds = [kind for kind, folder in TOPIC_FOLDERS.items() if folder == topic] or [topic]
    return [
        SqlTable(
            kind,
            f"raw/{topic}/",
            kind,
            pa.schema([*_stored(with_optional(SCHEMAS.get(kind, EVENTS))), *RECORD_COLUMNS]),
            HOURLY,
        )
        for kind in kinds
    ]


TABLES: tuple[SqlTable, ...] = (
    *(table for topic in TOPICS if topic.name != JOURNAL for table in _raw(topic.name)),
    SqlTable(JOURNAL, "journal/", JOURNAL, _stored(journal.ENTRY_COLUMNS), ("book", *HOURLY)),
    SqlTable("journal-records", "raw/journal/", "records", journal.FRAME_COLUMNS, HOURLY),
    SqlTable("processed-bars", "processed/bars/", "bars", SCHEMAS["bars"], ("interval", *DAILY)),
    SqlTable("processed-indicators", "processed/indicators/", "indicators", INDICATORS, ("interval", *DAILY)),
    SqlTable("processed-sentiment", "processed/sentiment/", "sentiment", SENTIMENT, DAILY),
)
"""All tables, named after topics and kinds."""


def folder_tables() -> list[SqlTable]:
    """Return the lake's SQL tables, one per folder. A folder with several types of file has the columns of all."""
    found = []
    for folder, kinds in groupby(TABLES, key=lambda table: table.folder):
        tables = list(kinds)
        fields = {field.name: field for table in tables for field in table.schema}
        name = tables[0].name if len(tables) == 1 else folder.split("/")[1]
        found.append(tables[0]._replace(name=name, schema=pa.schema(list(fields.values()))))
    return found


def sql_name(name: str) -> str:
    """Return the name of a topic or table in a form that needs no quotes in SQL."""
    return name.replace("-", "_")
