"""Lets tests bind keys to their own servers, whose ports are only known once they run."""

import os

from quorum.connectors.keys import origin_of
from quorum.runtime.environment import BINDINGS


def bind(variables: str, *urls: str) -> None:
    """Bind space-separated variables to the hosts of these URLs, replacing all earlier bindings."""
    os.environ[BINDINGS] = ",".join(f"{origin_of(url)}={variable}" for url in urls for variable in variables.split())
