"""Outside models, hosted or on this machine: how they are called, how answers are parsed, and what calls may cost.

Importing this package loads no SDK. A provider loads its own when a book first names one of its models.
"""

from collections.abc import Callable, Iterable
from functools import partial
from pkgutil import resolve_name

from quorum.connectors.budget import Budget
from quorum.connectors.models.agent.session import Means, Replies
from quorum.connectors.models.agent.tools import Lookup, without_data
from quorum.connectors.models.client import Emit, ModelClient
from quorum.connectors.models.comprehend import ComprehendVoter
from quorum.connectors.models.keys import is_ollama
from quorum.connectors.models.own.function import check_function
from quorum.connectors.models.own.llama import check_installed
from quorum.connectors.models.own.process import ProcessVoter
from quorum.connectors.models.provider import Provider, parameters_in
from quorum.connectors.voters.protocol import Voter
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, SecretError
from quorum.user_code.trust import may_run_live

__all__ = ["ModelClient", "close_clients", "model_clients", "own_book_clients", "provider_of"]
PROVIDERS = {
    "anthropic": "anthropic:Messages",
    "bedrock": "bedrock:Converse",
    "gemini": "gemini:GenerateContent",
    "openai": "openai:ChatCompletions",
    "openai-responses": "openai_responses:Responses",
}
"""Module and class by the kind of a hosted model."""


def model_clients(
    book: Book,
    budget: Budget,
    emit: Emit,
    clock: Callable[[], int],
    may_run: Callable[[Code], bool] = may_run_live,
    lookup: Lookup = without_data,
    replies: Replies | None = None,
) -> dict[str, Voter]:
    """Return, by name, a voter for each model that the book asks and that is not built in, including `analysts.screen`.

    `emit` receives an event before and after every call to a hosted model; `clock` returns the time in ns for these
    events. A Python voter runs only if `may_run` allows it. `lookup` answers the voters' tool calls, which are an error
    without it. `replies` are recorded replies that a voter with tools or an agent reuses instead of calling a model.
    Raises BookError, naming each model whose key, price or setting is missing.
    """
    # Imported here, because the HTTP server is slow to load.
    from quorum.connectors.models.agent.voters import ProgramVoter, ToolVoter  # noqa: PLC0415

    def client(payer: str, name: str) -> ModelClient:
        settings = book.models[name]
        return ModelClient(payer, settings, provider_of(settings, book.analysts.deadline_s), budget, emit, clock)

    def voter(name: str, settings: ModelSettings) -> Voter:
        if settings.kind == "comprehend":
            return ComprehendVoter(name, parameters_in(book, name), budget, emit, clock)
        if settings.code:
            check_function(settings.code)
        elif not settings.is_hosted:
            check_installed()
        parameters = parameters_in(book, name)
        if not settings.takes_steps:
            return client(name, name) if settings.is_hosted else ProcessVoter(settings, parameters, may_run)
        clients = {each: client(name, each) for each in (settings.uses if settings.code else [name])}
        means = Means(settings, parameters, clients, lookup, replies or Replies(), emit, clock)
        return ProgramVoter(means, settings.code, may_run) if settings.code else ToolVoter(means)

    return _outside_voters(book, voter)


def _outside_voters(book: Book, voter: Callable[[str, ModelSettings], Voter]) -> dict[str, Voter]:
    voters = {}
    problems = []
    for name in book.asked:
        try:
            if book.models[name].is_outside:
                voters[name] = voter(name, book.models[name])
        except (BookError, SecretError) as error:
            problems.append(f"models.{name}: {error}")
    if problems:
        raise BookError(f"book {book.name}: {'; '.join(problems)}")
    return voters


own_book_clients = partial(model_clients, may_run=lambda _: True)
"""`model_clients` for a book whose code may run because the user named it. Never pass a book from a log."""


def close_clients(voters: Iterable[Voter]) -> None:
    """End the processes that these voters started."""
    for voter in voters:
        if hasattr(voter, "close"):
            voter.close()


def provider_of(settings: ModelSettings, longest_s: float) -> Provider:
    """Return the provider for a model. `longest_s` is the maximum duration of a call. Sends nothing.

    Raises BookError if the settings cannot be used, and SecretError if the key is missing or bound to another host.
    """
    if settings.kind not in PROVIDERS:
        raise BookError(f"a model of kind {settings.kind} is not called over a network")
    name = "ollama:OllamaChat" if is_ollama(settings) else PROVIDERS[settings.kind]
    provider: Provider = resolve_name(f"{__package__}.{name}")(settings, longest_s)
    return provider
