"""DDL for AWS Glue and Athena: one external table per folder of a lake, without a crawler.

Athena finds partitions by projection: it computes the folders of the hours that a query covers.
"""

import re

import pyarrow as pa

from quorum.connectors.store.protocol import S3_PREFIX
from quorum.lake.processed.bars import INTERVALS
from quorum.lake.sql.tables import FOLDER_TYPES, SqlTable, folder_tables, sql_name
from quorum.schemas.errors import StoreError

FIRST_YEAR = 2009
LAST_YEAR = 2040
"""Years in which Athena looks for partitions, from bitcoin's first year on."""
_TYPES = {
    pa.string(): "string",
    pa.binary(): "binary",
    pa.int8(): "tinyint",
    pa.int32(): "int",
    pa.int64(): "bigint",
    pa.float64(): "double",
    pa.list_(pa.float64()): "array<double>",
    pa.bool_(): "boolean",
}
_PROJECTIONS = {
    "year": {"type": "integer", "range": f"{FIRST_YEAR},{LAST_YEAR}"},
    "month": {"type": "integer", "range": "1,12", "digits": "2"},
    "day": {"type": "integer", "range": "1,31", "digits": "2"},
    "hour": {"type": "integer", "range": "0,23", "digits": "2"},
    "book": {"type": "injected"},
    "interval": {"type": "enum", "values": ",".join(INTERVALS)},
}
"""Partition projections by column. A query on the journal must name its book, because Athena cannot list the books."""


def ddl(where: str, database: str) -> str:
    """Return the statements that create a lake's tables. Raises StoreError if it is not on S3 or a name is invalid."""
    if not where.startswith(S3_PREFIX) or not re.fullmatch(r"s3://[\w.-]+(/[\w.=/ -]*)?", where):
        raise StoreError(f"{where}: Athena reads from a bucket; name the lake as s3://BUCKET/PREFIX")
    if not re.fullmatch(r"[a-z_][a-z0-9_]{0,127}", database):
        raise StoreError(f"{database!r} is not a valid database name: use small letters, digits and underscores")
    statements = [f"CREATE DATABASE IF NOT EXISTS `{database}`;"]
    statements += [_table(table, where.rstrip("/"), database) for table in folder_tables()]
    return "\n\n".join(statements) + "\n"


def _table(table: SqlTable, where: str, database: str) -> str:
    columns = ",\n".join(f"  `{field.name}` {hive_type(field.type)}" for field in table.schema)
    folders = ", ".join(f"`{name}` {hive_type(FOLDER_TYPES[name])}" for name in table.folders)
    location = f"{where}/{table.folder}"
    parts = [f"${{{name}}}" if name == "book" else f"{name}=${{{name}}}" for name in table.folders]
    properties = {"projection.enabled": "true"}
    for name in table.folders:
        properties |= {f"projection.{name}.{setting}": value for setting, value in _PROJECTIONS[name].items()}
    properties["storage.location.template"] = f"{location}{'/'.join(parts)}/"
    listed = ",\n".join(f"  '{name}' = '{value}'" for name, value in properties.items())
    return (
        f"CREATE EXTERNAL TABLE IF NOT EXISTS `{database}`.`{sql_name(table.name)}` (\n{columns}\n)\n"
        f"PARTITIONED BY ({folders})\nSTORED AS PARQUET\nLOCATION '{location}'\nTBLPROPERTIES (\n{listed}\n);"
    )


def hive_type(kind: pa.DataType) -> str:
    """Return the Hive type of a column."""
    if pa.types.is_dictionary(kind):
        return hive_type(kind.value_type)
    if pa.types.is_map(kind):
        return f"map<{hive_type(kind.key_type)},{hive_type(kind.item_type)}>"
    return _TYPES[kind]
