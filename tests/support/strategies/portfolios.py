"""Builds portfolios from a few lines."""

from textwrap import dedent, indent

from quorum.schemas.book.code import Code

HEAD = """\
import math
from quorum import portfolio
from quorum.indicators import across, close, macd, rank, roc, sma, window
from quorum.portfolios import bottom, covariance, equal, normalized, risk_parity, top
"""


def portfolio_file(body: str, parameters: str = "", terms: str = 'every="bar"') -> Code:
    """Return a file whose portfolio has this body, from line 7 on, and these parameters after `day`."""
    function = f"@portfolio({terms})\ndef weights(day, {parameters}):\n{indent(dedent(body).strip(), '    ')}\n"
    return Code.of("mine.py", HEAD + function)
