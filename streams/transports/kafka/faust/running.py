"""Runs a Faust application as a part of a worker, which restarts it after a failure."""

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


class FaustPart(WorkerService):
    """A Faust application with one agent, as a part of a worker. Each turn runs its event loop for a moment."""

    def __init__(self, create_app: Callable[..., faust.App], handler: Handler) -> None:
        """`create_app` builds the application around `handler`. It takes `data_dir`, a folder for Faust's files."""
        self.create_app = create_app
        self._handler = handler
        self.app: faust.App | None = None
        """The application while it runs. Any thread may read it."""

    def turns(self) -> Turns:
        """Run the application. Raises KafkaError if it ends by itself."""
        ended = threading.Event()
        try:
            with TemporaryDirectory(prefix="quorum-faust-") as folder, asyncio.Runner() as runner:
                app = runner.run(self._build(Path(folder)))
                try:
                    runner.run(asyncio.wait_for(app.start(), START_S))
                    self.app = app
                    with until_stopped():
                        while not app.crashed:
                            yield 0
                            runner.run(asyncio.sleep(POLL_S))
                except TimeoutError:
                    raise KafkaError(f"{app.conf.id} has not started within {START_S:g} s; check the broker") from None
                finally:
                    self.app = None
                    reason = app.crash_reason
                    Threads().start("faust-end", self._force_end, ended)
                    runner.run(app.stop())
        finally:
            ended.set()
        if reason is not None:
            raise KafkaError(f"{app.conf.id} has stopped: {type(reason).__name__}: {reason}")
        self._handler.save()

    async def _build(self, data_dir: Path) -> faust.App:
        app = self.create_app(data_dir=data_dir)
        app.in_worker = True
        app.loop = asyncio.get_running_loop()
        app.finalize()
        return app

    def _force_end(self, ended: threading.Event) -> None:
        """Close the handler and, if that fails, exit the process: nothing else ends the threads that Faust awaits."""
        if not ended.wait(FINISH_S):
            self._handler.close()
        if not ended.wait(FINISH_S):
            end_process("a Faust application hangs, so this process exits; its supervisor has to restart it")
