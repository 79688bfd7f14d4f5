"""Votes through Ollama's own API, where a request can say how much context it needs.

Ollama's default context is 4,096 tokens, and its OpenAI API has no field to raise that. A question and a model's
thoughts need more, and Ollama drops what does not fit without saying so.
"""

import re
from typing import Any

import httpx2
import msgspec
from msgspec.structs import replace

from quorum.connectors.models.http_errors import unreadable
from quorum.connectors.models.keys import OLLAMA_PATH, Address
from quorum.connectors.models.openai import ChatCompletions
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import UNKNOWN, CallError, Reply, as_dict, corrected, reply_of
from quorum.connectors.models.transport import TimeLimit, receive
from quorum.schemas.codec import UNREADABLE

LEAST_CONTEXT_TOKENS = 8_192
"""Contexts are this times a power of two, because Ollama loads the model again for each new size."""
_OWN_FIELDS = ("think", "keep_alive")
"""The fields of `extra_body` that belong to the request. All others are among its `options`."""


class _Message(msgspec.Struct, frozen=True):
    content: str = ""


class _Response(msgspec.Struct, frozen=True):
    message: _Message
    model: str = ""
    done_reason: str = ""
    prompt_eval_count: int = UNKNOWN
    eval_count: int = UNKNOWN


class OllamaChat(ChatCompletions):
    """A model that Ollama serves. Conversations with tools still use its OpenAI API."""

    def _endpoint(self, address: Address, options: dict[str, Any]) -> object:
        self._root = address.url.rstrip("/").removesuffix(OLLAMA_PATH).removesuffix("/v1")
        return super()._endpoint(address, options | {"base_url": f"{self._root}/v1"})

    def call(self, rendered: Rendered, correction: CallError | None, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once. Raises CallError."""
        try:
            with self._votes.attempt() as wording:
                request = self._request(corrected(rendered, correction), wording, reply_tokens)
                body = self._native(request["messages"], request["extra_body"].get("response_format"), wording.fields)
                context = _context_for(request["messages"], reply_tokens)
                body["options"] = {"num_ctx": context} | body["options"] | {"num_predict": reply_tokens}
                return _reply_in(self._post(body, within_s), body["options"]["num_ctx"])
        except UNREADABLE:
            raise unreadable() from None

    def _native(self, messages: list[dict[str, str]], form: object, fields: dict[str, Any]) -> dict[str, Any]:
        """Return the request for some messages, from the answer's form and the fields that OpenAI's API would get."""
        options: dict[str, Any] = {name: fields[name] for name in ("temperature", "seed") if name in fields}
        options |= {name: value for name, value in self._extra.items() if name not in (*_OWN_FIELDS, "options")}
        body = {
            "model": self._model_id,
            "messages": messages,
            "format": as_dict(as_dict(form).get("json_schema")).get("schema", "json"),
            "options": options | as_dict(self._extra.get("options")),
            "stream": False,
            # What does not fit is an error then, and is not dropped.
            "truncate": False,
            "shift": False,
        }
        if effort := fields.get("reasoning_effort"):
            body["think"] = {"none": False, "minimal": "low", "xhigh": "high", "max": "high"}.get(effort, effort)
        return body | {name: self._extra[name] for name in _OWN_FIELDS if name in self._extra}

    def _post(self, body: dict[str, Any], within_s: float) -> _Response:
        limit = TimeLimit(within_s)
        with self._as_call_errors(within_s):
            sent = self._client.post(
                self._root + OLLAMA_PATH,
                cast_to=httpx2.Response,
                body=body,
                options={"timeout": limit.timeout},
                stream=True,
            )
            try:
                return msgspec.json.decode(receive(sent, limit, self._secret).body, type=_Response)
            finally:
                sent.close()


def _context_for(messages: list[dict[str, str]], reply_tokens: int) -> int:
    """Return a context with room for some messages and a reply. Qwen and Gemma take a token for each digit."""
    text = "".join(each["content"] for each in messages)
    prose, digits = re.subn(r"[\d.,]", "", text)
    needed = digits + len(prose.encode("utf-8", "surrogatepass")) // 3 + reply_tokens
    context = LEAST_CONTEXT_TOKENS
    while context < needed:
        context *= 2
    return context


def _reply_in(response: _Response, context: int) -> Reply:
    """Return a response's reply. Raises CallError if it is none, or if the server has counted more than fits."""
    tokens = response.prompt_eval_count, response.eval_count
    reply = reply_of([response.message.content], [], response.done_reason, response.model, tokens)
    if sum(tokens) > context:
        detail = f"the question and the reply exceed the context of {context:,} tokens"
        raise CallError("unavailable", detail, replace(reply, arguments=""))
    return reply
