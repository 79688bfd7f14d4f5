"""Arbitrary replies of model providers cause no crash, key leak, long run time or invalid vote."""

import json
from collections import Counter
from functools import partial

import pytest
from jsonschema import Draft202012Validator

from quorum.connectors.models.answers import ANSWER_SCHEMA, OPTIONAL, AnswerError, parse
from quorum.connectors.models.provider import CallError
from quorum.connectors.voters.protocol import Opinion
from tests.support.connectors.models.asking import keys
from tests.support.fuzz.replies import Case, Services, cases
from tests.support.patience import cpu_limit
from tests.support.tiers import sized

__all__ = ["keys"]

FORM = Draft202012Validator(ANSWER_SCHEMA)
MAX_WORK = 10
"""Processor time of a case, in the reference jobs of `cpu_limit`."""
SHOWN_CHARS = 10
"""Number of consecutive characters of a key that identify it."""


def test_a_model_reply_gives_a_valid_vote_or_a_known_error(monkeypatch: pytest.MonkeyPatch) -> None:
    services = Services(monkeypatch)
    seen = Counter[type]()
    for number, case in enumerate(cases(seed=1, count=sized(400, nightly=2_000))):
        try:
            result = cpu_limit(MAX_WORK, partial(outcome, services, case))
        except Exception as error:
            raise AssertionError(f"case {number}") from error
        seen[type(result)] += 1
        if isinstance(result, Opinion):
            continue
        shown = str(result)
        assert len(shown) < 1_000, f"case {number}"
        parts = {case.secret[at : at + SHOWN_CHARS] for at in range(len(case.secret) - SHOWN_CHARS + 1)}
        assert [part for part in parts if part in shown] == [], f"case {number}: {shown}"
    assert min(seen[kind] for kind in (Opinion, AnswerError, CallError)) > sized(10, nightly=100)


def outcome(services: Services, case: Case) -> Opinion | CallError | AnswerError:
    """Return the vote or error for a reply. Votes are validated by an independent JSON Schema library."""
    try:
        reply = services.call(case)
        opinion = parse(reply.arguments)
    except (CallError, AnswerError) as error:
        return error
    arguments = json.loads(reply.arguments)
    dropped = [name for name in (*OPTIONAL, "key_factors", "risk_note") if getattr(opinion, name) in (None, (), "")]
    kept = {name: each for name, each in arguments.items() if name not in dropped}
    FORM.validate({name: each for name, each in kept.items() if each is not None})
    assert opinion.action == "HOLD" or opinion.size_hint == arguments.get("size_hint")
    assert (opinion.action, opinion.confidence) == (arguments["action"], arguments["confidence"])
    assert all(price is None or price > 0 for price in (opinion.stop_price, opinion.target_price))
    return opinion
