"""The wire formats that pydantic-ai speaks for us, and the streams of all four protocols that have them."""

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from quorum.connectors.models.answers import TOOL
from tests.support.connectors.models.servers import USED, ChatWire, MessagesWire, Response, Server, Wire, made

Json = dict[str, Any]


class GeminiWire:
    """Google's generateContent."""

    kind = "gemini"
    path = "/v1beta/models/gemini-2.5-flash:generateContent"
    model_version = "gemini-test-001"
    filtered = "SAFETY"
    cut_off = "MAX_TOKENS"

    def endpoint(self, server: Server) -> str:
        return server.url

    def votes(self, *arguments: str, text: str = "", stop: str = "", tool: str = TOOL) -> Response:
        content = {"role": "model", "parts": [{"text": each} for each in arguments or (text,)]}
        usage = {"promptTokenCount": USED[0], "candidatesTokenCount": USED[1] - 20, "thoughtsTokenCount": 20}
        candidate = {"content": content, "finishReason": stop or "STOP"}
        return made({"candidates": [candidate], "usageMetadata": usage, "modelVersion": self.model_version})

    def refuses(self) -> Response:
        return self.votes(stop="PROHIBITED_CONTENT")

    def error(self, status: int, **headers: str) -> Response:
        return made({"error": {"code": status, "message": "No: sk-te****cret", "status": "FAILED"}}, status, **headers)


class ResponsesWire(ChatWire):
    """OpenAI's Responses API."""

    kind = "openai-responses"
    path = "/v1/responses"
    cut_off = "max_output_tokens"

    def votes(self, *arguments: str, text: str = "", stop: str = "", tool: str = TOOL) -> Response:
        return self._response({"type": "output_text", "text": "".join(arguments) or text, "annotations": []}, stop)

    def refuses(self) -> Response:
        return self._response({"type": "refusal", "refusal": "I can't help with that."}, "")

    def _response(self, part: Json, stop: str) -> Response:
        ending: Json = {"status": "incomplete", "incomplete_details": {"reason": stop}} if stop else {}
        message = {"type": "message", "id": "msg_1", "role": "assistant", "status": "completed", "content": [part]}
        usage = {"input_tokens": USED[0], "output_tokens": USED[1], "total_tokens": sum(USED)}
        head = {"id": "resp_1", "object": "response", "created_at": 1_767_225_600, "model": self.model_version}
        return made({**head, "status": "completed", "error": None, "output": [message], "usage": usage, **ending})


GEMINI = GeminiWire()
RESPONSES = ResponsesWire()
THROUGH_LIBRARY: tuple[Wire, ...] = (GEMINI, RESPONSES)
STREAMING: tuple[Wire, ...] = (*THROUGH_LIBRARY, ChatWire(), MessagesWire())


def _halves(text: str) -> tuple[str, str]:
    return text[: len(text) // 2], text[len(text) // 2 :]


def _gemini(body: Json) -> Iterator[Json]:
    [candidate] = body["candidates"]
    so_far = {"promptTokenCount": USED[0], "candidatesTokenCount": 1}
    for piece in _halves("".join(part["text"] for part in candidate["content"]["parts"])):
        yield body | {"candidates": [{"content": {"parts": [{"text": piece}]}}], "usageMetadata": so_far}
    yield body | {"candidates": [{"finishReason": candidate["finishReason"]}]}


def _responses(body: Json) -> Iterator[Json]:
    [part] = body["output"][0]["content"]
    place = {"item_id": "msg_1", "output_index": 0, "content_index": 0}
    empty: Json = {"status": "in_progress", "output": [], "usage": None, "incomplete_details": None}
    yield {"type": "response.created", "response": body | empty}
    for piece in _halves(part.get("refusal") or part["text"]):
        yield {"type": f"response.{part['type']}.delta", "delta": piece, **place}
    yield {"type": f"response.{body['status']}", "response": body}


def _chat(body: Json) -> Iterator[Json]:
    so_far = {"prompt_tokens": USED[0], "completion_tokens": 1}
    for choice in body["choices"]:
        name = "refusal" if choice["message"]["refusal"] else "content"
        for piece in _halves(choice["message"][name]):
            yield body | {"choices": [{"delta": {name: piece}}], "usage": so_far}
    yield body | {"choices": [{"delta": {}, "finish_reason": body["choices"][0]["finish_reason"]}], "usage": None}
    yield body | {"choices": []}


def _messages(body: Json) -> Iterator[Json]:
    empty = {"content": [], "stop_reason": None, "usage": body["usage"] | {"output_tokens": 1}}
    yield {"type": "message_start", "message": body | empty}
    for index, block in enumerate(body["content"]):
        name, whole = ("text", block["text"]) if "text" in block else ("partial_json", json.dumps(block["input"]))
        yield {"type": "content_block_start", "index": index, "content_block": block | {"text": "", "input": {}}}
        for piece in _halves(whole):
            yield {"type": "content_block_delta", "index": index, "delta": {name: piece}}
    yield {"type": "message_delta", "delta": {"stop_reason": body["stop_reason"]}, "usage": {"output_tokens": USED[1]}}
    yield {"type": "message_stop"}


_EVENTS: dict[str, Callable[[Json], Iterator[Json]]] = {
    "gemini": _gemini,
    "openai-responses": _responses,
    "openai": _chat,
    "anthropic": _messages,
}


def events_of(wire: Wire, whole: Response) -> list[Json]:
    """Return the events in which a provider would stream an answer."""
    return list(_EVENTS[wire.kind](json.loads(whole.body)))


def stream_of(events: Iterable[Json]) -> Response:
    body = "".join(f"data: {json.dumps(each)}\n\n" for each in events)
    return Response(body.encode(), headers={"Content-Type": "text/event-stream; charset=utf-8"})


class Streamed:
    """A wire whose answers are streams."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self.kind = wire.kind
        self.path = wire.path
        self.model_version = wire.model_version
        self.filtered = wire.filtered
        self.cut_off = wire.cut_off

    def endpoint(self, server: Server) -> str:
        return self._wire.endpoint(server)

    def votes(self, *arguments: str, text: str = "", stop: str = "", tool: str = TOOL) -> Response:
        return stream_of(events_of(self._wire, self._wire.votes(*arguments, text=text, stop=stop, tool=tool)))

    def refuses(self) -> Response:
        return stream_of(events_of(self._wire, self._wire.refuses()))

    def error(self, status: int, **headers: str) -> Response:
        return self._wire.error(status, **headers)


STREAMS: tuple[Wire, ...] = tuple(map(Streamed, STREAMING))


def label_of(wire: Wire) -> str:
    return f"{wire.kind} stream" if isinstance(wire, Streamed) else wire.kind
