"""The cases of a voter's settings and of the budget. Most are seen in the request that a stand-in server gets."""

import os
import time
from decimal import Decimal
from unittest.mock import patch
from urllib.parse import urlsplit

from msgspec.structs import replace

from quorum.connectors.budget import CappedBudget, OverBudgetError
from quorum.connectors.models import close_clients, model_clients
from quorum.connectors.models.prices import worst_calls
from quorum.connectors.models.provider import parameters_in
from quorum.replay.cassette.find_questions import estimate_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.reports.measures.caveats.voters import of_cutoffs
from quorum.schemas.book.voters import HOSTED
from quorum.schemas.events.verdicts import ModelCallStarted
from quorum.streams.workers.gateway.rate_limits import model_limits_of
from tests.support.connectors.bound import bind
from tests.support.connectors.models.asking import AT, MODEL_IDS, question
from tests.support.connectors.models.servers import made, serving
from tests.support.replay.market import START
from tests.support.settings.harness import Case

PRICES = {"usd_per_million_prompt_tokens": 1, "usd_per_million_reply_tokens": 10}
KINDS = {
    **{kind: {"kind": kind} for kind in ("vader", "finance", "trend", "coin", "comprehend")},
    **{kind: {"kind": kind, "model_id": MODEL_IDS.get(kind, "claude-3-test"), **PRICES} for kind in HOSTED},
    **{kind: {"kind": kind, "code": "voter.py"} for kind in ("python", "agent")},
    "local": {"kind": "local", "weights": "voter.gguf"},
}
"""The least that each kind of voter states."""
KEYS = {
    "QUORUM_FIRST_KEY": "sk-first-0123456789abcdef",
    "QUORUM_SECOND_KEY": "sk-second-0123456789abcdef",
    "AWS_ACCESS_KEY_ID": "AKIATESTTESTTESTTEST",
    "AWS_SECRET_ACCESS_KEY": "secret",
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "NO_PROXY": "127.0.0.1",
}
ASKS = {"models.m": KINDS["vader"], "analysts.models": ["m"], "consensus.agree": 1, "on_unrecorded": "hold"}
"""A book with one voter, `m`, whose kind a case replaces."""
USES = {"models.used": KINDS["openai"]}


def of_kind(kind, **more):
    return {"models.m": KINDS[kind] | more}


def sent(book):
    """Ask the voter, and return what its server receives and what the budget reserves. The server refuses."""
    model = book.models["m"]
    events = []
    with serving() as server, patch.dict(os.environ, KEYS):
        bind("QUORUM_FIRST_KEY QUORUM_SECOND_KEY AWS", server.url)
        server.plays([made({}, 401)])
        redirected = replace(book, models={"m": replace(model, endpoint=server.url + urlsplit(model.endpoint).path)})
        voters = model_clients(redirected, CappedBudget(book.budget, agreed=["m"]), events.append, time.time_ns)
        voters["m"].answer(question(), 30.0)
        close_clients(voters.values())
    request = server.requests[0]
    # A signature of AWS changes with the time, but its scope names the region.
    logins = [value for name, value in sorted(request.headers.items()) if "sk-" in value]
    regions = [value.split("/")[2] for value in request.headers.values() if value.startswith("AWS4")]
    reserved = [event.worst_cost_usd for event in events if isinstance(event, ModelCallStarted)]
    return request.path, request.body, logins, regions, reserved[0]


def admitted(book):
    """Return the limits by which a live gateway admits the voter's calls."""
    limits = model_limits_of([book])[book.name, "m"]
    return limits.max_concurrent, limits.rate is None


def recorded_as(book):
    """Return the digest under which the voter's answers are recorded, which names the file that gave them."""
    return parameters_in(book, "m")


def calls_priced(book):
    """Return how many calls to which model a question may take."""
    calls, _, model = worst_calls(book, "m", 0)
    return calls, model.model_id


def estimated(book):
    """Return the estimate that a user confirms before a question is recorded."""
    return estimate_of(book, "m", [question()], RecordedVerdicts())


def calls_allowed(book):
    """Return how many calls of ten cents the budget allows within an hour."""
    budget = CappedBudget(book.budget, agreed=["m"])
    for count in range(50):
        try:
            budget.settle(budget.reserve("m", Decimal("0.1"), AT), Decimal("0.1"))
        except OverBudgetError:
            return count
    return 50


def warned_of_memory(book):
    return list(map(str, of_cutoffs(book, ["m"], START)))


def of_hosted(value, kind="openai", observe=sent, **more):
    """Return a case that needs a hosted model in place of a built-in voter."""
    return Case(value, of_kind(kind, **more), ASKS, observe, "m")


def of_prompt(value):
    return Case(value, of_kind("openai"), ASKS, entry="m")


CAPS = {"per_call_usd": 0.05, "per_hour_usd": 1, "per_day_usd": 1, "per_run_usd": 1}
PAYS = ASKS | of_kind("openai")
CASES = {
    "models.*.kind": Case("trend", scene=ASKS | {"on_unrecorded": "ask"}, entry="m"),
    "models.*.role": of_prompt("Look for reasons not to trade."),
    "models.*.prompt": of_prompt("numbers"),
    "models.*.inputs": of_prompt(["chart"]),
    "models.*.cutoff": Case("2020-01-01", scene=PAYS, observe=warned_of_memory, entry="m"),
    "models.*.latency_ms": Case(5_000, of_kind("trend"), PAYS, entry="m"),
    "models.*.model_id": of_hosted("another"),
    "models.*.temperature": of_hosted(0.5),
    "models.*.max_reply_tokens": of_hosted(100),
    "models.*.reasoning_effort": of_hosted("high"),
    "models.*.seed": of_hosted(1),
    "models.*.stream": of_hosted(True),
    "models.*.extra_body": of_hosted({"top_p": 0.9}),
    "models.*.guardrail": of_hosted("other", "bedrock", guardrail="first", guardrail_version="1"),
    "models.*.guardrail_version": of_hosted("2", "bedrock", guardrail="first", guardrail_version="1"),
    "models.*.region": of_hosted("eu-west-1", "bedrock"),
    "models.*.endpoint": of_hosted("http://127.0.0.1/proxy"),
    "models.*.api_key_env": of_hosted("QUORUM_SECOND_KEY"),
    "models.*.usd_per_million_prompt_tokens": of_hosted(2),
    "models.*.usd_per_million_reply_tokens": of_hosted(20),
    "models.*.batch": Case(True, {"models.m": {"kind": "openai", "model_id": "gpt-5-mini"}}, ASKS, estimated, "m"),
    "models.*.max_concurrent": of_hosted(2, observe=admitted),
    "models.*.max_calls_per_min": of_hosted(2, observe=admitted),
    "models.*.code": Case("other_voter.py", of_kind("python"), ASKS, recorded_as, "m"),
    "models.*.weights": Case("other_voter.gguf", of_kind("local"), ASKS, recorded_as, "m"),
    "models.*.uses": Case(["used"], of_kind("agent"), ASKS | USES, calls_priced, "m"),
    "models.*.tools": of_hosted(["candles"]),
    "models.*.max_steps": of_hosted(2, observe=calls_priced, tools=["candles"]),
    **{f"budget.{cap}": Case(usd, scene=PAYS, observe=calls_allowed) for cap, usd in CAPS.items()},
    **{f"budget.models.*.{cap}": Case(usd, scene=PAYS, observe=calls_allowed, entry="m") for cap, usd in CAPS.items()},
}
