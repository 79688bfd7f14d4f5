"""Runs one drill from start to end: isolate, set up, show the alert, serve the operator's shell, grade, clean up."""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import signal
import sys
import threading
import time
from contextlib import ExitStack
from http import HTTPStatus
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from confluent_kafka import KafkaException
from msgspec.structs import asdict, replace

from quorum.display.console import Bar
from quorum.drills import DRILL_ADDRESS, DRILL_PREFIX
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.streams.kafka.admin import create_topics, delete_topics
from quorum.streams.kafka.settings import ENVIRONMENT, Kafka
from quorum.testkit.drills.grading import INSTRUCTIONS, Drill, grade
from quorum.testkit.drills.services import SETTINGS, isolate
from quorum.testkit.drills.stage import BOOK, FILE, Stage
from quorum.testkit.drills.world import World
from quorum.testkit.venue.server import Request, Response, serve

SETTLE_S = 30.0
"""Seconds that a repair gets to show in the log, once the operator says that it is done."""
_ROUTES = {
    "channels": {"you": {"kind": "webhook", "url_env": "QUORUM_ALERT_DRILL_URL"}},
    "routes": [{"to": ["you"]}],
    "grace_s": 10,
}
_BRIEFING = """You are on call for the book `{book}`. {known}
{limits}

Work in a second shell, and begin there with this line:

    . {enter}

The book's file is {file}, the workers' settings are in {settings}, and their logs in logs/.
`quorum ops drill services` lists the workers, and `quorum ops drill start|stop|restart [SERVICE]` controls them.
When the incident is over, run `quorum ops drill done`. Ctrl-C here gives up. The clock is running.
"""


def run_drill(cluster: Kafka, name: str, drill: Drill) -> bool:
    """Run a drill until the operator has passed, done harm or given up, and return whether they have passed."""
    kafka = replace(cluster, namespace=f"{DRILL_PREFIX}{secrets.token_hex(4)}.")
    stopping = threading.Event()
    for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(each, lambda *_: threading.Thread(target=stopping.set).start())
    _print(f"Setting up in the namespace {kafka.namespace} at {kafka.bootstrap}; that takes a minute or two.")
    with ExitStack() as stack:
        create_topics(kafka)
        stack.callback(delete_topics, kafka)
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="quorum-drill-", ignore_cleanup_errors=True)))
        world = World(kafka)
        stage = Stage(kafka, folder, stack.enter_context(serve(world.answer)), world, stopping)
        session = _Session(name, drill, stage, stopping)
        _isolate(kafka, stage, f"{stack.enter_context(serve(session.answer))}/{session.token}")
        stage.write("alerts.yaml", _ROUTES)
        market = threading.Thread(target=world.run, args=(stopping,), name="world")
        market.start()
        stack.callback(market.join)
        stack.callback(session.close)
        session.begin()
        stopping.wait()
    _print(
        f"{session.summary or 'Given up.'}\nThe drill's topics, files and workers are removed. Close the second shell."
    )
    return session.has_passed


def _isolate(kafka: Kafka, stage: Stage, address: str) -> None:
    variables = {
        f"{ENVIRONMENT}NAMESPACE": kafka.namespace,
        "QUORUM_TRUST_DIR": str(stage.folder / ".trusted"),
        "QUORUM_VENUE_BINANCE_DRILL_URL": stage.url,
        "QUORUM_ALERT_DRILL_URL": f"{address}/alert",
        DRILL_ADDRESS: address,
    }
    isolate(stage.folder, variables)
    os.environ.pop(f"{ENVIRONMENT}PASSWORD_SECRET", None)  # it has been read, and the workers get no keys for AWS
    for setting, value in asdict(kafka).items():
        os.environ[ENVIRONMENT + setting.upper()] = (
            str(Path(value).resolve()) if value and "_file" in setting else value
        )


class _Session:
    """Receives the alerts and the operator's requests."""

    def __init__(self, name: str, drill: Drill, stage: Stage, stopping: threading.Event) -> None:
        self._name, self._drill, self._stage, self._stopping = name, drill, stage, stopping
        self.token = secrets.token_hex()
        """Keeps other users of this machine from controlling the drill."""
        self.summary, self.has_passed = "", False
        self._alerts: dict[str, str] = {}
        """Alerts that still apply, by incident or id."""
        self._before: Book | None = None
        self._began_at = self._attempts = 0
        self._lock = threading.Lock()

    def begin(self) -> None:
        """Cause the incident, wait for its alert, and brief the operator."""
        with Bar() as bar:
            bar.add_task("setting up", total=None)
            known = self._drill.set_up(self._stage)
            self._stage.wait("the alert arrives", lambda: bool(self._symptom()))
        self._before, self._began_at = self._stage.book(), time.time_ns()
        enter = shlex.quote(str(self._stage.folder / "enter"))
        _print(f"\n{self._symptom()}\n")
        _print(_BRIEFING.format(book=BOOK, known=known, limits=INSTRUCTIONS, enter=enter, file=FILE, settings=SETTINGS))

    def close(self) -> None:
        """End the workers, once the request that is under way has been answered."""
        self._stopping.set()
        with self._lock:
            self._stage.services.stop(kill=True)

    def _symptom(self) -> str:
        return next((text for text in list(self._alerts.values()) if re.search(self._drill.symptom, text)), "")

    def answer(self, request: Request) -> Response:
        """Answer the alerts worker or the operator's shell."""
        token, _, verb = request.path.lstrip("/").partition("/")
        if not secrets.compare_digest(token.encode(), self.token.encode()):
            return Response(HTTPStatus.NOT_FOUND, {})
        if verb == "alert":
            self._on_alert(json.loads(request.body))
            return Response(HTTPStatus.OK, {})
        try:
            with self._lock:
                reply = self._done() if verb == "done" else self._control(verb, json.loads(request.body))
        except (QuorumError, KafkaException, OSError) as error:
            reply = QuorumError.exit_code, str(error)
        return Response(HTTPStatus.OK, reply)

    def _on_alert(self, alert: dict[str, Any]) -> None:
        text, name = f"{alert['title']}\n{alert['text']}", alert["incident"] or alert["id"]
        if alert["resolves"]:
            self._alerts.pop(name, None)
        else:
            self._alerts[name] = text
        if self._began_at:
            _print(f"{text}\n")

    def _control(self, verb: str, names: list[str]) -> tuple[int, str]:
        services = self._stage.services
        if verb in ("stop", "restart"):
            services.stop(names)
        if verb in ("start", "restart") and not self._stopping.is_set():
            services.start(names)
        return 0, services.table()

    def _done(self) -> tuple[int, str]:
        """Grade. The drill goes on if the incident is not over and no harm is done."""
        if self._before is None:
            raise QuorumError("the drill is still being set up; wait for its alert")
        minutes, until = (time.time_ns() - self._began_at) / NS_PER_MIN, time.monotonic() + SETTLE_S
        self._attempts += 1
        while True:
            checks = grade(self._drill, self._stage, self._began_at, self._before)
            failed = [each for each in checks if not each.holds]
            did_harm = any(each.is_about_harm for each in failed)
            if not failed or did_harm or time.monotonic() > until or self._stopping.wait(3.0):
                break
        lines = "\n".join(f"{'yes' if check.holds else 'NO':5}{check.text}" for check in checks)
        if failed and not did_harm:
            advice = "Go on, then run `quorum ops drill done` again."
            return 1, f"{lines}\nNot over yet, after {minutes:.1f} minutes. {advice}"
        self.has_passed = not failed
        result = "FAILED: you did harm" if did_harm else "PASSED"
        self.summary = f"{lines}\n{self._name}: {result}, after {minutes:.1f} minutes, at attempt {self._attempts}."
        self._stopping.set()
        return int(did_harm), self.summary


def _print(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()
