"""Runs a Faust application as a service of a worker, which restarts it after a failure."""

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

import faust

from quorum.schemas.errors import KafkaError
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService, until_stopped
from quorum.streams.supervisor.shutdown import end_process
from quorum.streams.transports.kafka.faust.application import Handler

START_S = 60.0
FINISH_S = 8.0
"""Seconds for an application to finish its record. After its handler is closed, it has as long again to end."""
POLL_S = 0.25


class FaustService(WorkerService):
    """A Faust application with one agent, as a service of a worker."""

    def __init__(self, create_app: Callable[..., faust.App], handler: Handler) -> None:
        """`create_app` builds the application around `handler`. It takes `data_dir`, a folder for Faust's files."""
        self.create_app = create_app
        self._handler = handler
        self.app: faust.App | None = None
        """The application while it runs. Any thread may read it."""

    def turns(self) -> Turns:
        """Run the Faust application until the worker closes this generator, and then save the agent's state.

        It yields every `POLL_S`, which lets the worker stop it. Raises KafkaError if the application does not start or
        crashes; nothing is saved then.
        """
        has_stopped = threading.Event()
        try:
            with TemporaryDirectory(prefix="quorum-faust-") as data_dir, asyncio.Runner() as event_loop:
                app = event_loop.run(self._build_app(Path(data_dir)))
                try:
                    event_loop.run(asyncio.wait_for(app.start(), START_S))
                    self.app = app
                    with until_stopped():
                        while not app.crashed:
                            yield 0
                            event_loop.run(asyncio.sleep(POLL_S))  # the agent works during this sleep
                except TimeoutError:
                    raise KafkaError(f"{app.conf.id} has not started within {START_S:g} s; check the broker") from None
                finally:
                    self.app = None
                    crash_reason = app.crash_reason
                    # Faust may hang as it stops, so another thread keeps the time.
                    Threads().start("faust-end", self._force_stop_if_hung, has_stopped)
                    event_loop.run(app.stop())
        finally:
            has_stopped.set()

        if crash_reason is not None:
            raise KafkaError(f"{app.conf.id} has stopped: {type(crash_reason).__name__}: {crash_reason}")
        self._handler.save()

    async def _build_app(self, data_dir: Path) -> faust.App:
        """Build the application on the running event loop, and prepare it as Faust's `worker` command would."""
        app = self.create_app(data_dir=data_dir)
        app.in_worker = True
        app.loop = asyncio.get_running_loop()
        app.finalize()
        return app

    def _force_stop_if_hung(self, has_stopped: threading.Event) -> None:
        """Wait for the application to stop. If it does not, close its handler, and finally exit the process."""
        if not has_stopped.wait(FINISH_S):
            self._handler.close()  # fails a fetch that waits for the broker
        if not has_stopped.wait(FINISH_S):  # nothing else ends the threads that Faust awaits
            end_process("a Faust application hangs, so this process exits; its supervisor has to restart it")
