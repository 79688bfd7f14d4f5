"""Drives Debian's Firefox over WebDriver BiDi. Playwright drives only its own patched build."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from websockets.sync.client import ClientConnection, connect

from tests.support.patience import PATIENCE_S, wait_for

FIREFOX = shutil.which("firefox-esr")
PREFERENCES = 'user_pref("network.dns.disabled", true);\nuser_pref("network.proxy.type", 0);\n'
"""Without names and proxies, Firefox cannot reach its update and telemetry services."""


class Firefox:
    """One tab. `errors` collects its exceptions and console errors."""

    def __init__(self, socket: ClientConnection) -> None:
        self._socket = socket
        self.errors: list[str] = []
        self.call("session.new", capabilities={})
        self.call("session.subscribe", events=["log.entryAdded"])
        self._tab = self.call("browsingContext.create", type="tab")["context"]

    def call(self, method: str, **parameters: object) -> Any:
        self._socket.send(json.dumps({"id": 1, "method": method, "params": parameters}))
        while (answer := json.loads(self._socket.recv(PATIENCE_S)))["type"] == "event":
            if answer["params"]["level"] == "error":
                self.errors.append(answer["params"]["text"])
        assert answer["type"] == "success", answer
        return answer["result"]

    def open(self, file: Path, width: int, height: int) -> None:
        self.call("browsingContext.setViewport", context=self._tab, viewport={"width": width, "height": height})
        self.call("browsingContext.navigate", context=self._tab, url=file.as_uri(), wait="complete")

    def evaluate(self, function: str) -> Any:
        """Call a function of JavaScript after the next paint, and return its result."""
        painted = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
        expression = f"{painted}.then({function}).then((result) => JSON.stringify(result ?? null))"
        answer = self.call("script.evaluate", expression=expression, target={"context": self._tab}, awaitPromise=True)
        assert answer["type"] == "success", answer["exceptionDetails"]["text"]
        return json.loads(answer["result"]["value"])


@contextmanager
def running_firefox(profile: Path) -> Iterator[Firefox]:
    """Run Firefox with a new profile in this folder."""
    profile.mkdir()
    (profile / "user.js").write_text(PREFERENCES)
    command = [str(FIREFOX), "--headless", "--no-remote", "--profile", str(profile), "--remote-debugging-port=0"]
    listening = profile / "WebDriverBiDiServer.json"
    with subprocess.Popen(command, env=os.environ | {"HOME": str(profile)}) as process:
        try:
            wait_for(lambda: process.poll() is not None or (listening.is_file() and "}" in listening.read_text()))
            port = json.loads(listening.read_text())["ws_port"]
            with connect(
                f"ws://127.0.0.1:{port}/session", proxy=None, open_timeout=PATIENCE_S, max_size=None
            ) as socket:
                yield Firefox(socket)
        finally:
            process.terminate()
