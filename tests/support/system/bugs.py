"""Bugs to plant in the roles, to show that the simulation finds them.

Each is a patch of one function. It is compiled and swapped in for a run; no file changes.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType
from typing import NamedTuple

from tests.support.system.seams import functions_of


class Bug(NamedTuple):
    role: str
    """A role that a seed must run to reach the bug."""
    seed: int
    """A seed that has found it. The test's search begins there."""
    module: str
    right: str
    wrong: str


BUGS = {
    "resumes-before-fencing": Bug(
        "sequencer",
        1,
        "streams.workers.sequencer.writer",
        "self._producers = deque(self._make_producer(number) for number in range(PRODUCERS))\n"
        "        return self._recover()",
        "found, self._assumed_end_offset = self._recover(), None\n"  # without the second defence
        "        self._producers = deque(self._make_producer(number) for number in range(PRODUCERS))\n"
        "        return found",
    ),
    "new-transactional-id": Bug(
        "sequencer",
        1,
        "streams.workers.sequencer.writer",
        "transactional_id(self._partition, number)",
        'f"sequencer-{self._partition}-{number}-{sum(self.seqs.values())}"',
    ),
    "forgets-ids-at-restart": Bug(
        "sequencer",
        1,
        "streams.workers.sequencer.sequencer",
        "self._intake.remember(journaled_checksums)",
        "pass",
    ),
    "saves-offset-of-held-input": Bug(
        "sequencer",
        4,
        "streams.workers.sequencer.inputs",
        "offsets.append(source.next_offset_to_hand_out)",
        "offsets.append(source.fetch_offset)",
    ),
    "drops-held-input": Bug(
        "sequencer",
        6,
        "streams.workers.sequencer.inputs",
        "[source.next_offset_to_hand_out for",
        "[source.fetch_offset for",
    ),
    "trusts-wall-clock": Bug(
        "sequencer",
        16,
        "streams.workers.sequencer.sequencer",
        "accept(raw, now, latest_plausible)",
        "accept(raw, time.time_ns())",
    ),
    "reads-uncommitted": Bug(
        "sequencer", 3, "streams.transports.kafka.settings", '"read_committed"', '"read_uncommitted"'
    ),
    "progress-before-delivery": Bug(
        "desk",
        21,
        "streams.agents.decide_orders",
        "if publisher.sent > sent_before:",
        "if publisher.sent < sent_before:",
    ),
    "misses-gap": Bug("desk", 0, "streams.agents.decide_orders", "partition.has_gap_before(batch)", "False"),
    "snapshot-ahead-of-state": Bug(
        "desk",
        52,
        "streams.workers.desk.partition",
        "saved, self.resume_offsets.get(book, 0)",
        "saved, self.next_offset or 0",
    ),
    "applies-redelivered-entry": Bug(
        "desk", 13, "streams.workers.desk.gaps", "record.seq == last_seq + 1", "record.seq <= last_seq + 1"
    ),
    "restarts-indicators": Bug("strategy", 0, "strategies.host.follower", "self.host.restore(data)", "pass"),
    "forgets-unsent-targets": Bug(
        "strategy",
        1,
        "strategies.host.follower",
        "self.host.snapshot(), self._state)",
        "self.host.snapshot(), _State())",
    ),
    "strategy-state-ahead": Bug(
        "strategy",
        0,
        "streams.workers.strategy.worker",
        "strategy_log.save(saved, self.next_offset)",
        "strategy_log.save(saved, self.next_offset + 9)",
    ),
    "commits-past-open-request": Bug(
        "gateway",
        8,
        "streams.workers.gateway.gateway",
        "next(iter(self._unfinished[partition]), next_offset)",
        "next_offset",
    ),
    "forgets-spending": Bug(
        "gateway", 13, "streams.workers.gateway.call_logs", "            account.budget.apply(call)\n", ""
    ),
    "calls-before-logging": Bug(
        "gateway", 7, "streams.workers.gateway.call_logs", "if isinstance(event, ModelCallStarted):", "if self.failure:"
    ),
    "repeats-fills": Bug("executor", 2, "streams.workers.paper.executor", "book.mark_produced(produced[name])", "pass"),
    "takes-repeated-order": Bug(
        "executor", 0, "streams.workers.paper.account", "order.seq > self.seq and order.id not in", "order.id not in"
    ),
    "saves-end-of-fills": Bug(
        "executor",
        19,
        "streams.workers.paper.executor",
        "**self._next_offsets, fills=self._fills_end)",
        "**self._next_offsets, fills=self._bounds()[PAPER_FILLS].end)",
    ),
    "places-before-logging": Bug(
        "venue",
        202,
        "streams.workers.executor.driver",
        "        if events:\n            self._log.append(events)\n",
        "        self.unlogged = [*getattr(self, 'unlogged', ()), *events]\n"
        "        if self.unlogged and not self.standby.commands_awaiting_log:\n"
        "            self._log.append(self.unlogged)\n"
        "            self.unlogged = []\n",
    ),
    "timeout-means-refused": Bug(
        "venue",
        28,
        "streams.workers.executor.driver",
        "result = m.VenueFailure(str(result) if",
        "result = Refusal(kind='busy', reason='') if type(command) is m.Place else m.VenueFailure(str(result) if",
    ),
    "no-fencing-at-venue": Bug(
        "venue", 15, "streams.workers.executor.topics", '{book}@{venue}")', '{book}@{venue}-{time.monotonic()}")'
    ),
    "ignores-plan": Bug(
        "archiver",
        11,
        "lake.archiving.segments",
        "planned = position.chain.plan(position.first, end)",
        "planned = end",
    ),
    "no-seek-after-failure": Bug(
        "archiver",
        10,
        "lake.archiving.archiver",
        "            self._consumer.seek(TopicPartition(*place, done.first))\n",
        "",
    ),
}
HANGING_BUGS = {
    "commits-behind-hanging-frame": Bug(
        "sequencer", 0, "streams.workers.sequencer.writer", "self._commit_watch.confirm()", "self._commit_watch.close()"
    ),
    "strategy-trusts-hanging-frame": Bug(
        "sequencer", 0, "streams.workers.sequencer.sequencer", "self._journal.await_readable()", "pass"
    ),
    "takes-abort-for-commit": Bug(
        "sequencer", 0, "streams.transports.kafka.hanging", "if not list(records):", "if list(records) is None:"
    ),
    "counts-hanging-fills": Bug(
        "executor", 0, "streams.workers.paper.executor", "self._commit_watch.confirm()", "self._commit_watch.close()"
    ),
}
"""These need a lost marker and an abort at the right moments, which few seeds have. A law stages both."""


@contextmanager
def planted(name: str, bugs: Mapping[str, Bug] = BUGS) -> Iterator[None]:
    """Run the block with a bug. Raises ValueError if its patch no longer fits the code."""
    bug = bugs[name]
    module = import_module(f"quorum.{bug.module}")
    path = str(module.__file__)
    source = Path(path).read_text("utf-8")
    if source.count(bug.right) != 1:
        raise ValueError(f"bug {name}: {path} must contain {bug.right!r} once; adapt the patch")
    right, wrong = (
        dict(_codes(compile(text, path, "exec"))) for text in (source, source.replace(bug.right, bug.wrong))
    )
    changed: dict[FunctionType, CodeType] = {
        function: function.__code__
        for function in functions_of(module)
        if _text(right.get(function.__qualname__)) != _text(wrong.get(function.__qualname__))
    }
    if len(changed) != 1:
        raise ValueError(f"bug {name}: changes {len(changed)} functions instead of one; adapt the patch")
    try:
        for function in changed:
            function.__code__ = wrong[function.__qualname__]
        yield
    finally:
        for function, code in changed.items():
            function.__code__ = code


def _codes(code: CodeType) -> Iterator[tuple[str, CodeType]]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant.co_qualname, constant
            yield from _codes(constant)


def _text(code: object) -> object:
    """Return what a piece of code does, without its line numbers."""
    return (code.co_code, code.co_names, [*map(_text, code.co_consts)]) if isinstance(code, CodeType) else code
