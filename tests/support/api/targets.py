"""A book that takes its targets over HTTP."""

import re

import msgspec
import yaml

from quorum.schemas.book.book import Book
from tests.support.manual import section

PAGE = section("integrate.md", "Write a strategy in any language")
BLOCKS = dict(re.findall(r"```(\w+)\n(.*?)```", PAGE, re.DOTALL))
BOOK = msgspec.convert(yaml.safe_load(BLOCKS["yaml"]), Book)
COIN = BOOK.instruments[0].id
URL = "/api/v1/books/live:mine/targets"
