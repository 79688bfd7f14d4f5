"""A small run and a server for it. Tests of live books are in tests/integration: see served.py there."""

from tests.support.api.fixtures import ask_folder, book, client, run, server

__all__ = ["ask_folder", "book", "client", "run", "server"]
