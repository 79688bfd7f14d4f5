"""Validates books against their JSON Schema."""

import json
from functools import cache
from pathlib import Path
from typing import Any

from jsonschema import Draft202012Validator

DOCS = Path(__file__).parents[3] / "docs"


@cache
def published(name: str) -> dict[str, Any]:
    """Return an event type's schema as published in the docs."""
    schema: dict[str, Any] = json.loads((DOCS / "schemas" / f"{name}.json").read_text())
    return schema


@cache
def validator(name: str) -> Draft202012Validator:
    return Draft202012Validator(published(name))
