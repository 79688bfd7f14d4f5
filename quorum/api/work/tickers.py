"""Turns a ticker on a form into the `quorum new --ticker` that downloads its data and writes its book.

The command calls no model. Asking the models is a replay of the new book, which has its own scope and spending limit.
"""

from pydantic import BaseModel, Field

from quorum.api.work.drafts import FIRST_RULE, Word, free_name, span_options
from quorum.api.work.jobs import JobPlan
from quorum.api.work.workspace import ARCHIVES, Workspace, hosted_models
from quorum.connectors.voters import VOTERS
from quorum.display.choices import one_of


class TickerRequest(BaseModel, extra="forbid", strict=True):
    """A stock or a coin to download, and the models that are to vote on it."""

    ticker: str = Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9.&/@_-]{0,59}$", examples=["NVDA", "SOL/USDT@binance"])
    models: list[Word] = Field(
        default=[], max_length=32, description="From /api/v1/workspace. Without any, only prices are downloaded."
    )
    start: Word = Field(default="", description="First day: 2024-01-31.")
    end: Word = Field(default="", description="The day after the last day. Default: today.")


def ticker_models() -> list[str]:
    """Return the values of `--model` that a page may use: built-in voters, and hosted models whose keys are set."""
    return [*VOTERS, *(f"{kind}:{id}" for kind, id in hosted_models())]


def ticker_plan(request: TickerRequest, workspace: Workspace) -> JobPlan:
    """Return the job that writes a new book for a ticker, named after it. Raises QuorumError."""
    name = free_name(request.ticker, workspace, "{}.yaml", ARCHIVES + "/{}")
    voters = [word for each in request.models for word in ("--model", one_of(ticker_models(), each, "model"))]
    options = [*span_options(request.start, request.end), *(voters or ("--rule", FIRST_RULE))]
    command = ["new", f"{name}.yaml", "--ticker", request.ticker, *options]
    return JobPlan("download", name, [command], [f"{ARCHIVES}/{name}", *workspace.book_files(name)])
