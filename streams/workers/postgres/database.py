"""Connects to PostgreSQL and applies the migrations. No message of this module contains the password."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.resources import files
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from quorum.schemas.errors import DatabaseError, QueryError

MIGRATIONS = files("quorum.streams.workers.postgres") / "migrations"
MIGRATION_LOCK = int.from_bytes(b"quorum")
DEFAULTS = {
    "fallback_application_name": "quorum",
    "connect_timeout": 30,
    "keepalives_idle": 30,  # without these two, a server that vanishes is noticed after hours
    "tcp_user_timeout": 60_000,
}


@contextmanager
def connect(dsn: str) -> Iterator[psycopg.Connection]:
    """Yield a connection to a database whose schema `ml` is up to date.

    Raises DatabaseError if the server cannot be reached or is lost, and QueryError if it refuses a statement.
    """
    settings = _parse(dsn)
    try:
        with psycopg.connect(**settings, autocommit=True) as connection:
            if connection.info.parameter_status("server_encoding") != "UTF8":
                raise QueryError("the database cannot store every text; use one that was created with ENCODING 'UTF8'")
            # A statement that waited for another projector must see what that one has written.
            connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
            # A frozen projector must not keep the others waiting forever.
            connection.execute("SET idle_in_transaction_session_timeout = '5min'")
            _migrate(connection)
            yield connection
    except psycopg.Error as error:
        # Raise the error again in Quorum's terms, without the password or the original traceback.
        reason = error.diag.message_primary or str(error).partition("\n")[0]
        if password := settings.get("password") or os.environ.get("PGPASSWORD"):
            reason = reason.replace(password, "***")
        if isinstance(error, psycopg.OperationalError | psycopg.errors.IdleInTransactionSessionTimeout):
            raise DatabaseError(f"PostgreSQL: {reason}; check the server, the DSN and the PG* variables") from None
        raise QueryError(f"PostgreSQL: {reason}; the user must own schema ml, or be allowed to create it") from None


def _parse(dsn: str) -> dict[str, Any]:
    """Return the settings of a connection. The error does not quote the DSN, as libpq's own would."""
    invalid_dsn_error = QueryError(
        "the DSN is invalid; write postgresql://USER@HOST/DATABASE and put the password in PGPASSWORD"
    )
    try:
        settings = conninfo_to_dict(dsn)
    except psycopg.Error, UnicodeError:
        raise invalid_dsn_error from None

    # With an unescaped @ or / in a URL's password, parts of it end up in these settings, which errors do quote.
    if any("@" in str(settings.get(name)) for name in ("host", "port", "dbname")):
        raise invalid_dsn_error
    return {**DEFAULTS, **settings, "client_encoding": "UTF8"}


def _migrate(connection: psycopg.Connection) -> None:
    """Apply the missing migrations in the order of their names: all of them or none."""
    shipped = {file.name for file in MIGRATIONS.iterdir() if file.name.endswith(".sql")}
    with connection.transaction():
        # Projectors that start together take turns.
        connection.execute("SELECT pg_advisory_xact_lock(%s)", [MIGRATION_LOCK])

        # IF NOT EXISTS would need the right to create schemas even if an administrator has created this one.
        if not connection.execute("SELECT 1 FROM pg_namespace WHERE nspname = 'ml'").fetchone():
            connection.execute("CREATE SCHEMA ml")
        connection.execute(
            "CREATE TABLE IF NOT EXISTS ml.migrations (name text PRIMARY KEY, applied_at timestamptz DEFAULT now())"
        )

        applied = {name for (name,) in connection.execute("SELECT name FROM ml.migrations")}
        if unknown := applied - shipped:
            raise QueryError(f"schema ml has the unknown migration {min(unknown)}; upgrade Quorum")
        for name in sorted(shipped - applied):
            connection.execute((MIGRATIONS / name).read_bytes())
            connection.execute("INSERT INTO ml.migrations (name) VALUES (%s)", [name])
