"""A voter of kind `local`: a language model in a GGUF file, run by llama.cpp.

A chat model reads the whole question and is constrained to the answer's schema. A model from `quorum models train` is
asked in the short form that it was trained on.
"""

import os
import secrets
from functools import cached_property
from importlib.util import find_spec
from math import log
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from quorum.connectors.extras import missing_package
from quorum.connectors.models.answer_extraction import opinion_in
from quorum.connectors.models.answers import SHORT_FORM, SHORT_SCHEMA, answer_of, grammar_schema
from quorum.connectors.models.own.short_prompt import FORM, VOTES, chances_of, opinion_of, short_prompt, shown
from quorum.connectors.models.prompts import render
from quorum.connectors.models.provider import name_of, quotable
from quorum.connectors.voters.protocol import Answer, abstention, computed, no_opinion
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.weights import ModelFile
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import Action, VerdictRequested
from quorum.user_code.weights import read_weights

CONTEXT_TOKENS = 8192
"""Room for a question and its answer. A longer question fails; it is never cut."""
MAX_THREADS = 8
TOP_TOKENS = 20
"""Number of most probable tokens in which the votes are looked for. Servers with OpenAI's protocol list no more."""
FORCING_BIAS = 100.0
ALL_TOKENS = 1_000_000


class VoteProbabilities(NamedTuple):
    """A trained model's probabilities of BUY, SELL and HOLD for one prompt."""

    chances: dict[Action, float]
    is_valid: bool
    """Whether the most probable token is a vote."""
    prompt_tokens: int


def check_installed() -> None:
    """Raise BookError if llama.cpp is not installed."""
    if find_spec("xllamacpp") is None:
        raise missing_package(BookError, "xllamacpp")


class LlamaVoter:
    """Runs a language model in this process."""

    def __init__(self, weights: ModelFile, settings: ModelSettings) -> None:
        """Load the model. Raises BookError if its file is missing, has changed, or contains no model."""
        found = read_weights(Path(weights.path))
        if found.sha256 != weights.sha256:
            raise BookError(f"{weights.path}: has changed since the book was read; restore it, or apply the book again")
        if found.trained is not None and found.trained.form != FORM:
            raise BookError(f"{weights.path}: was trained on another prompt than this release uses; train it again")
        check_installed()
        import xllamacpp  # noqa: PLC0415 - an extra

        self._weights = found
        self._settings = settings
        params = xllamacpp.CommonParams()
        params.model.path = weights.path
        params.n_ctx = CONTEXT_TOKENS
        params.n_parallel = 1
        params.cache_ram_mib = 0  # by default, gigabytes of old prompts are kept
        params.verbosity = 1  # errors only
        threads = min(MAX_THREADS, max(1, (os.cpu_count() or 1) // 2))  # the desk needs a core too
        params.cpuparams.n_threads = params.cpuparams_batch.n_threads = threads
        # The library always listens on a port of 127.0.0.1. We call it directly, and lock the port.
        params.api_keys = [secrets.token_hex()]
        params.ui = False
        try:
            self._server = xllamacpp.Server(params)
        except RuntimeError:
            raise BookError(f"{weights.path}: llama.cpp cannot load it; use a complete file of a chat model") from None

    def answer(self, request: VerdictRequested) -> Answer:
        """Ask the model once."""
        trained = self._weights.trained
        answer = self._chat(request) if trained is None else self._vote(request, trained.horizon_ms)
        return replace(answer, model_version=name_of(str(self._weights)))

    def read(self, prompt: str) -> VoteProbabilities:
        """Return a trained model's probabilities of BUY, SELL and HOLD as the next token after a `short_prompt`.

        Raises BookError if llama.cpp refuses the prompt.
        """
        # Without the cache, the last bits of an answer do not depend on the question before it.
        token, prompt_tokens = self._next_token(prompt, n_probs=TOP_TOKENS, temperature=0.0, cache_prompt=False)
        top = [(each["token"], each["logprob"]) for each in token.get("top_logprobs", ())]
        return VoteProbabilities(chances_of(top), bool(top) and top[0][0] in VOTES.values(), prompt_tokens)

    def forced(self, prompt: str) -> dict[Action, float]:
        """Return the probabilities of BUY, SELL and HOLD when the model is forced to choose among them.

        This also works for an untrained model, which would rarely produce any of the three.
        """
        bias = [[token_id, FORCING_BIAS] for token_id in self._vote_ids]
        token, _ = self._next_token(
            prompt, n_probs=len(VOTES), logit_bias=bias, samplers=["top_k"], top_k=len(VOTES), post_sampling_probs=True
        )
        return chances_of((each["token"], log(each["prob"])) for each in token["top_probs"])

    @cached_property
    def _vote_ids(self) -> list[int]:
        """The votes' tokens. Given as a text, each would also get the space that SentencePiece puts before a text."""
        whole_character = [["a", FORCING_BIAS]]
        token, _ = self._next_token("Action:", n_probs=ALL_TOKENS, temperature=0.0, logit_bias=whole_character)
        return [entry["id"] for entry in token["top_logprobs"] if entry["token"] in VOTES.values()]

    def _next_token(self, prompt: str, **options: object) -> tuple[dict[str, Any], int]:
        """Return what llama.cpp reports about the token after a prompt, and the number of the prompt's tokens."""
        reply = self._server.handle_completions({"prompt": prompt, "n_predict": 1, **options})
        if "error" in reply:
            raise BookError(f"llama.cpp: {quotable(reply['error'].get('message'))}")
        tokens = (reply["choices"][0]["logprobs"] or {}).get("content")  # none for a part of a character
        return tokens[0] if tokens else {}, reply["usage"]["prompt_tokens"]

    def _vote(self, request: VerdictRequested, horizon_ms: int) -> Answer:
        prompt = short_prompt(*shown(request))
        if not prompt:
            return computed(abstention("Nothing to read, so no opinion."))
        try:
            reading = self.read(prompt)
        except BookError as error:
            return no_opinion("refused", str(error))
        if reading.is_valid:
            answer = computed(opinion_of(reading.chances, horizon_ms))
        else:
            answer = no_opinion("unparsable", "the most probable token is no vote; train the model for longer")
        return replace(answer, prompt_tokens=reading.prompt_tokens, reply_tokens=1)

    def _chat(self, request: VerdictRequested) -> Answer:
        system, user, symbols = render(request)
        system, schema = (system, grammar_schema(symbols)) if symbols else (f"{system}\n\n{SHORT_FORM}", SHORT_SCHEMA)
        reply = self._server.handle_chat_completions(
            {
                "messages": [
                    {"role": "system", "content": system},
                    {"role": "user", "content": user},
                ],
                "response_format": {"type": "json_schema", "json_schema": {"schema": schema}},
                "temperature": self._settings.temperature or 0.0,
                "max_tokens": self._settings.first_reply_tokens,
            }
        )
        if "error" in reply:
            return no_opinion("refused", f"llama.cpp: {quotable(reply['error'].get('message'))}")
        choice = reply["choices"][0]
        usage = reply["usage"]
        if choice["finish_reason"] == "length":
            answer = no_opinion("unparsable", "the answer was cut off; raise max_reply_tokens")
        else:
            answer = answer_of(choice["message"]["content"] or "", lambda text: opinion_in(text, request))
        return replace(answer, prompt_tokens=usage["prompt_tokens"], reply_tokens=usage["completion_tokens"])
