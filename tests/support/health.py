"""Reads the page of a local server that may not be ready yet."""

from typing import NamedTuple
from urllib.error import HTTPError
from urllib.request import urlopen

from tests.support.patience import PATIENCE_S


class Page(NamedTuple):
    is_ok: bool
    text: str


def page_at(url: str) -> Page:
    """Return a page whatever its status, or an empty one if nothing listens.

    An error's response is closed too. Otherwise it warns when it is collected, which fails whichever test runs then.
    """
    try:
        with urlopen(url, timeout=PATIENCE_S) as response:
            return Page(is_ok=True, text=response.read().decode())
    except HTTPError as error:
        with error:
            return Page(is_ok=False, text=error.read().decode())
    except OSError:
        return Page(is_ok=False, text="")
