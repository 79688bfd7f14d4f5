"""Outside models, hosted or on this machine: how they are called, how answers are parsed, and what calls may cost.

Importing this package loads no SDK. A provider loads its own when a book first names one of its models.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pkgutil import resolve_name

from quorum.connectors.files.trust import is_trusted
from quorum.connectors.models.budget import Budget
from quorum.connectors.models.client import Emit, ModelClient
from quorum.connectors.models.own.function import check_function
from quorum.connectors.models.own.llama import check_installed
from quorum.connectors.models.own.process import ProcessVoter
from quorum.connectors.models.provider import Provider, parameters_sha256
from quorum.connectors.voters.protocol import Voter
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, SecretError

__all__ = ["ModelClient", "close_clients", "model_clients", "own_book_clients", "provider_of"]
PROVIDERS = {"anthropic": "anthropic:Messages", "bedrock": "bedrock:Converse", "openai": "openai:ChatCompletions"}
"""Module and class by the kind of a hosted model."""


def model_clients(
    book: Book, budget: Budget, emit: Emit, clock: Callable[[], int], may_run: Callable[[Code], bool] = is_trusted
) -> dict[str, Voter]:
    """Return a voter for each outside model that the book uses, including its screen.

    `emit` receives an event before and after every call to a hosted model; `clock` returns the time in ns for these
    events. A Python voter runs only if `may_run` allows it. Raises BookError, naming the model, if a key, a price or a
    setting is missing.
    """
    voters: dict[str, Voter] = {}
    for name in book.asked:
        settings = book.models[name]
        try:
            if settings.is_hosted:
                provider = provider_of(settings, book.analysts.deadline_s)
                voters[name] = ModelClient(name, settings, provider, budget, emit, clock)
            elif settings.is_outside:
                if settings.code is None:
                    check_installed()
                else:
                    check_function(settings.code)
                voters[name] = ProcessVoter(settings, parameters_sha256(settings), may_run)
        except (BookError, SecretError) as error:
            raise BookError(f"book {book.name}: models.{name}: {error}") from None
    return voters


def own_book_clients(book: Book, budget: Budget, emit: Emit, clock: Callable[[], int]) -> dict[str, Voter]:
    """Return `model_clients` for a book whose code may run because the user named it. Never pass a book from a log."""
    return model_clients(book, budget, emit, clock, lambda _: True)


def close_clients(voters: Iterable[Voter]) -> None:
    """End the processes that these voters started."""
    for voter in voters:
        if isinstance(voter, ProcessVoter):
            voter.close()


def provider_of(settings: ModelSettings, longest_s: float) -> Provider:
    """Return the provider for a model. `longest_s` is the maximum duration of a call. Sends nothing.

    Raises BookError if the settings cannot be used, and SecretError if the key is missing or bound to another host.
    """
    if settings.kind not in PROVIDERS:
        raise BookError(f"a model of kind {settings.kind} is not called over a network")
    provider: Provider = resolve_name(f"{__package__}.{PROVIDERS[settings.kind]}")(settings, longest_s)
    return provider
