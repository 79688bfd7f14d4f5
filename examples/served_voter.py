"""Lets a model from `quorum models train lora` vote from Ollama or vLLM, with kind `python`
(docs/training.md).
"""

import os
from urllib.request import Request, urlopen

import orjson

from quorum.connectors.models.own.short_prompt import VOTES, chances_of, opinion_of, short_prompt

URL = os.environ.get("VOTER_URL", "http://127.0.0.1:11434/v1")
MODEL = "mine-1"  # Answers are recorded by this file's digest, so give each version a new name.
HORIZON_MS = 3_600_000


def vote(question):
    """Ask the server for the probabilities of one token."""
    prompt = short_prompt(question.price, [text.text for text in question.texts])
    if not prompt:
        return {"action": "HOLD", "confidence": 0, "reasoning": "Nothing to read."}
    body = {"model": MODEL, "messages": [{"role": "user", "content": prompt}], "max_tokens": 1, "temperature": 0}
    body |= {"logprobs": True, "top_logprobs": 20}
    request = Request(f"{URL}/chat/completions", orjson.dumps(body), {"Content-Type": "application/json"})  # noqa: S310
    with urlopen(request) as reply:  # noqa: S310 - your own server
        (token,) = orjson.loads(reply.read())["choices"][0]["logprobs"]["content"]
    if token["token"] not in VOTES.values():
        raise ValueError("the most probable token is no vote")
    opinion = opinion_of(chances_of((each["token"], each["logprob"]) for each in token["top_logprobs"]), HORIZON_MS)
    return {name: getattr(opinion, name) for name in ("action", "confidence", "reasoning", "horizon_ms")}
