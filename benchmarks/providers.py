"""Sends 207 real replies and errors of 11 providers and protocols through Quorum's model client.

    python -m benchmarks.providers

The replies were recorded by pydantic-ai's authors; see `python -m tests.support.clones`. They answer other questions,
so their visible text is replaced by a vote. Everything else stays: the envelope, the thinking, the ending and the
tokens. `provider_replies.tsv` lists them, each with the vote or the kind of failure that it must give.
"""

import csv
import json
import os
import warnings
from collections import Counter
from pathlib import Path
from typing import Any

import yaml

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import ModelClient, provider_of
from quorum.connectors.models.answers import TOOL
from quorum.connectors.models.http_errors import ABOUT_ACCOUNT
from quorum.connectors.voters import Answer, Failure
from quorum.schemas.book.voters import BudgetSettings
from tests.support.clones import recorded
from tests.support.connectors.models.asking import AT, KEY, question, settings_of
from tests.support.connectors.models.servers import ChatWire, ConverseWire, MessagesWire, Server, Wire, made, serving
from tests.support.connectors.models.streaming import GEMINI, RESPONSES

Json = dict[str, Any]
WIRES: dict[str, Wire] = {
    "anthropic": MessagesWire(),
    "bedrock": ConverseWire(),
    "gemini": GEMINI,
    "openai-responses": RESPONSES,
}
"""All other providers speak OpenAI's chat completions."""
VOTE = {"action": "BUY", "confidence": 0.7, "reasoning": "Orders are rising."}
WITHIN_S = 30.0


def with_vote(provider: str, body: Json) -> Json:
    """Put a vote in the place of a reply's text and tool calls, and return the reply."""
    text = json.dumps(VOTE)
    if provider == "anthropic":
        kept = [each for each in body["content"] if each["type"] not in ("text", "tool_use")]
        body["content"] = [*kept, {"type": "tool_use", "id": "1", "name": TOOL, "input": VOTE}]
    elif provider == "bedrock":
        message = body["output"]["message"]
        kept = [each for each in message["content"] if each.keys().isdisjoint(("text", "toolUse"))]
        message["content"] = [*kept, {"toolUse": {"toolUseId": "1", "name": TOOL, "input": VOTE}}]
    elif provider == "gemini":
        for content in (each["content"] for each in body.get("candidates", ()) if "parts" in each.get("content", {})):
            content["parts"] = [*(each for each in content["parts"] if each.get("thought")), {"text": text}]
    elif provider == "openai-responses":
        kept = [each for each in body["output"] if each["type"] not in ("message", "function_call")]
        part = {"type": "output_text", "text": text, "annotations": []}
        message = {"type": "message", "id": "1", "role": "assistant", "status": "completed", "content": [part]}
        body["output"] = [*kept, message]
    else:
        body["choices"][0]["message"] |= {"content": text, "tool_calls": None}
    return body


def stated_tokens(body: Json) -> int:
    """Return the total of tokens that a reply states. Anthropic states only its parts."""
    usage = body.get("usage") or body["usageMetadata"]
    total = usage.get("totalTokenCount") or usage.get("totalTokens") or usage.get("total_tokens")
    steps = usage.get("iterations") or [usage]
    return int(total or sum(n for step in steps for name, n in step.items() if name.endswith("put_tokens") and n))


def replayed(row: dict[str, str], server: Server) -> tuple[Answer, Json]:
    """Return what the client makes of a recorded response, and the response's body."""
    cassette = yaml.load(recorded("pydantic/pydantic-ai", row["path"]), yaml.CSafeLoader)
    response = cassette["interactions"][int(row["interaction"])]["response"]
    status = response["status"]["code"]
    body = response["parsed_body"]
    server.plays([made(with_vote(row["provider"], body) if status == 200 else body, status)])  # noqa: PLR2004

    settings = settings_of(WIRES.get(row["provider"], ChatWire()), server)
    budget = CappedBudget(BudgetSettings(per_day_usd=None), agreed=["m"])
    client = ModelClient("m", settings, provider_of(settings, WITHIN_S), budget, lambda _: None, lambda: AT)
    return client.answer(question(), WITHIN_S), body


def main() -> int:
    """Print the counts, and each reply that is read wrongly. Return their number."""
    warnings.filterwarnings("ignore", "Model .* is deprecated")
    keys = dict.fromkeys(("QUORUM_TEST_KEY", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), KEY)
    os.environ.update(keys, AWS_DEFAULT_REGION="us-east-1", NO_PROXY="127.0.0.1")
    with Path(__file__).with_name("provider_replies.tsv").open() as file:
        rows = list(csv.DictReader(file, delimiter="\t"))

    counts = Counter[str]()
    with serving(Server) as server:
        for row in rows:
            answer, body = replayed(row, server)
            said = answer.said
            if isinstance(said, Failure):  # none of them is about the account, so none may stop a run
                is_right = said.reason == row["expected"] and said.code not in ABOUT_ACCOUNT
            else:
                tokens = answer.prompt_tokens + answer.reply_tokens
                is_right = said.action == row["expected"] and tokens == stated_tokens(body)
            counts["wrong" if not is_right else type(said).__name__] += 1
            if not is_right:
                print(f"wrong: {row['path']} gives {answer.prompt_tokens} + {answer.reply_tokens} tokens and {said}")

    print("{Opinion} votes with exact tokens, {Failure} failures as expected, {wrong} wrong".format_map(counts))
    return counts["wrong"]


if __name__ == "__main__":
    raise SystemExit(bool(main()))
