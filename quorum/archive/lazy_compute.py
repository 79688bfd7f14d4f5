"""Stands for `pyarrow.compute`, and imports it at its first use. That takes 60 ms, and most replays never need it."""

from importlib import import_module
from typing import Any


def __getattr__(name: str) -> Any:  # noqa: ANN401 - pyarrow generates these functions
    if name.startswith("_"):
        raise AttributeError(name)
    return getattr(import_module("pyarrow.compute"), name)
