"""The web UI and the API as a part of a process that trades."""

import asyncio
import socket
from collections.abc import Callable

from quorum.api.app import create_app
from quorum.api.security.access import ServerAccess
from quorum.api.served_books import ServedBooks
from quorum.api.server import server_of
from quorum.schemas.errors import LogError
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor.restart_loop import Turns, WorkerService

TURN_S = 1.0


class EmbeddedServer(WorkerService):
    """Serves the web UI and the API for live books, from inside the process that trades them."""

    def __init__(
        self, event_log: EventLog, access: ServerAccess, listener: socket.socket, show: Callable[[ServedBooks], None]
    ) -> None:
        """`show` is called after each turn, in this thread, and may read the timelines."""
        self._event_log = event_log
        self._access = access
        self._listener = listener
        self._show = show

    def turns(self) -> Turns:
        """Run the web server. Raises LogError if the books' log can no longer be read, to force a restart."""
        sources = ServedBooks(event_log=self._event_log)
        server = server_of(create_app(sources, self._access), self._access)
        with self._listener.dup() as listener, asyncio.Runner() as runner:
            serving = runner.get_loop().create_task(server.serve([listener]))
            try:
                while not (serving.done() or sources.problem):
                    yield 0
                    runner.run(asyncio.wait([serving], timeout=TURN_S))
                    self._show(sources)
            finally:
                server.should_exit = True
                runner.run(asyncio.wait([serving]))
            serving.result()
            raise LogError(sources.problem)
