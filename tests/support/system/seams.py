"""Puts the simulated clock, threads and Kafka clients in place of the real ones, in the modules of the live system.

Production code has no switch for this. Wherever one of its modules has imported a real one, or a function has it as a
default, the simulated one stands in until the run ends.
"""

import secrets
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, partial
from importlib import import_module
from logging import getLogger
from queue import SimpleQueue
from types import FunctionType, SimpleNamespace
from typing import Any
from unittest.mock import patch
from weakref import WeakValueDictionary

import confluent_kafka
from confluent_kafka import admin

from quorum.lake.archiving.daemon_pool import DaemonPool
from quorum.runtime.crashes import note_crash
from quorum.streams.supervisor.shutdown import end_process
from quorum.streams.transports.kafka import cluster, records
from tests.support.system import threads
from tests.support.system.kafka.broker import Broker
from tests.support.system.kafka.consumer import Consumer
from tests.support.system.kafka.producer import AdminClient, Producer

PACKAGES = (
    "quorum.runtime.command_envelope",
    "quorum.strategies.runtime",
    "quorum.streams.",
    "quorum.connectors.models",
    "quorum.lake.",
    "quorum.connectors.store.protocol",
)
IMPORTED_LATE = ("quorum.streams.workers.gateway.gateway",)


@contextmanager
def simulated(broker: Broker, more: Mapping[Any, object]) -> Iterator[None]:
    """Run the live system's modules on a broker and its kernel. `more` maps further real objects to their stand-ins."""
    kernel = broker.kernel
    clock = threads.Time(kernel)

    def exit_process(reason: str) -> None:
        kernel.note(kernel.alive().name, reason, "process gave up")
        kernel.kill(kernel.alive())
        kernel.alive()

    def fail(_part: str) -> None:
        raise  # noqa: PLE0704 - the crash that a worker would survive; a simulation must not

    stand_ins: dict[Any, object] = {
        end_process: exit_process,
        note_crash: fail,
        records.log: getLogger("quorum.simulated"),  # the real one drops repeated lines by the real clock
        time: clock,
        time.time_ns: clock.time_ns,
        threading: SimpleNamespace(
            Thread=partial(threads.Thread, kernel),
            Event=partial(threads.Event, kernel),
            Lock=threading.Lock,
            Semaphore=partial(threads.Semaphore, kernel),
        ),
        SimpleQueue: partial(threads.Queue, kernel),
        ThreadPoolExecutor: partial(threads.Pool, kernel),
        DaemonPool: partial(threads.Pool, kernel),
        secrets: SimpleNamespace(token_hex=lambda size: kernel.rng.randbytes(size).hex()),
        confluent_kafka.Consumer: partial(Consumer, broker),
        confluent_kafka.Producer: partial(Producer, broker),
        admin.AdminClient: partial(AdminClient, broker),
        **more,
    }
    by_id = {id(real): stand_in for real, stand_in in stand_ins.items()}
    names, defaults = _uses(frozenset(by_id))
    try:
        for namespace, name, real in names:
            namespace[name] = by_id[id(real)]
        for function, values in defaults:
            function.__defaults__ = tuple(by_id.get(id(value), value) for value in values)
        with patch.object(cluster, "_SHARED_ADMINS", WeakValueDictionary()):  # an earlier run has another broker
            yield
    finally:
        for namespace, name, real in names:
            namespace[name] = real
        for function, values in defaults:
            function.__defaults__ = values


@cache
def _uses(ids: frozenset[int]) -> tuple[list[tuple[dict[str, Any], str, Any]], list[tuple[FunctionType, Any]]]:
    """Return where the objects are used: as globals or defaults of keyword parameters, and as other defaults."""
    for name in IMPORTED_LATE:
        import_module(name)
    modules = [module for name, module in sys.modules.items() if name.startswith(PACKAGES)]
    functions = [function for module in modules for function in functions_of(module)]
    namespaces = [*map(vars, modules), *(function.__kwdefaults__ or {} for function in functions)]
    return (
        [(namespace, name, value) for namespace in namespaces for name, value in namespace.items() if id(value) in ids],
        [(each, each.__defaults__) for each in functions if ids.intersection(map(id, each.__defaults__ or ()))],
    )


def functions_of(module: Any) -> Iterator[FunctionType]:
    """Yield the functions, methods and properties that a module defines."""
    for value in vars(module).values():
        for member in vars(value).values() if isinstance(value, type) else [value]:
            function = member.fget if isinstance(member, property) else member
            if isinstance(function, FunctionType) and function.__module__ == module.__name__:
                yield function
