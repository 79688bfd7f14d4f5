"""A book that takes its targets over HTTP."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import yaml

from quorum.schemas.book.book import Book

PAGE = (Path(__file__).parents[3] / "docs" / "integrate.md").read_text("utf-8")
BLOCKS = dict(re.findall(r"```(\w+)\n(.*?)```", PAGE, re.DOTALL))
BOOK = msgspec.convert(yaml.safe_load(BLOCKS["yaml"]), Book)
COIN = BOOK.instruments[0].id
URL = "/api/v1/books/live:mine/targets"
