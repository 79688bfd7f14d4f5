"""The processes of a drill, and the environment that keeps them and the operator's shell away from real books."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

from quorum.runtime.import_path import safe_variables
from quorum.schemas.errors import QuorumError
from quorum.streams.shutdown import END_S

SETTINGS = "services.env"
"""File with the settings that the operator may edit. A service reads it when it starts."""
_INHERITED = ("PATH", "LANG", "LC_", "TZ", "TMPDIR", "LD_LIBRARY_PATH", "PYTHON", "QUORUM_KAFKA_")
_ENDS_WITH_PARENT = """
import os, threading
threading.Thread(target=lambda: (os.read(0, 1), os._exit(1)), daemon=True).start()
from quorum.cli.main import run
run()
"""
"""Runs `quorum`, and exits once standard input closes: even a drill that is killed leaves no process behind."""
_ENTER = """# Points this shell at the drill. Source it again after you edit {settings}. Close the shell afterwards.
for name in $(env | sed -nE 's/^(QUORUM_(VENUE_|ALERT_|KEYS|OPERATOR_KEY)[A-Z0-9_]*)=.*/\\1/p'); do unset "$name"; done
cd {folder}
set -a; . ./{settings}; set +a
export {variables}
export PATH={programs}:"$PATH" PS1='(drill) $ '
"""


def isolate(folder: Path, variables: Mapping[str, str]) -> None:
    """Drop every key from this process's environment, set `variables`, and write the script that a shell enters by."""
    kept = {name: value for name, value in os.environ.items() if name.startswith(_INHERITED)}
    os.environ.clear()
    # Compiling would take longer than all that a drill computes.
    os.environ.update(kept, HOME=str(folder), QUORUM_KERNELS="interpreted", **variables)
    script = _ENTER.format(
        settings=SETTINGS,
        folder=shlex.quote(str(folder)),
        variables=" ".join(f"{name}={shlex.quote(value)}" for name, value in variables.items()),
        programs=shlex.quote(str(Path(sys.executable).parent)),
    )
    (folder / "enter").write_text(script, encoding="utf-8")


class Services:
    """Starts and stops `quorum ops worker` processes by name. Unlike a real supervisor, it restarts none by itself."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._arguments: dict[str, tuple[str, ...]] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._settings: dict[str, str] = {}
        (folder / "logs").mkdir()

    def configure(self, **settings: str) -> None:
        """Change variables in the file of settings."""
        self._settings |= settings
        lines = "".join(f"{name}={value}\n" for name, value in self._settings.items())
        (self._folder / SETTINGS).write_text(lines, encoding="utf-8")

    def add(self, role: str, *arguments: str) -> None:
        """Define a service and start it."""
        self._arguments[role] = ("ops", "worker", role, *arguments)
        self.start([role])

    def start(self, names: Iterable[str] = ()) -> None:
        """Start the services that do not run; all if none is named. Raises QuorumError for an unknown name."""
        lines = (self._folder / SETTINGS).read_text(encoding="utf-8").splitlines()
        pairs = (line.removeprefix("export ").partition("=") for line in lines)
        edited = {name: value.strip("\"' ") for name, _, value in pairs if name in self._settings}
        for name in self._known(names):
            if not self.is_running(name):
                self.stop([name])
                with (self._folder / "logs" / f"{name}.log").open("ab") as log:
                    self._processes[name] = subprocess.Popen(  # noqa: S603 - our own arguments
                        [sys.executable, "-c", _ENDS_WITH_PARENT, *self._arguments[name]],
                        cwd=self._folder,
                        env=os.environ | edited | safe_variables(),
                        stdin=subprocess.PIPE,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )

    def stop(self, names: Iterable[str] = (), *, kill: bool = False) -> None:
        """Stop services, or all of them, and wait until they have ended."""
        processes = [self._processes.pop(name) for name in self._known(names) if name in self._processes]
        for process in processes:
            process.kill() if kill else process.terminate()
        for process in processes:
            with process:
                try:
                    process.wait(2 * END_S)
                except subprocess.TimeoutExpired:
                    process.kill()

    def is_running(self, name: str) -> bool:
        """Return whether a service's process is alive."""
        return name in self._processes and self._processes[name].poll() is None

    def table(self) -> str:
        """Return each service's state and command."""
        states = {name: "running" if self.is_running(name) else "stopped" for name in self._arguments}
        return "\n".join(f"{name:11}{states[name]:9}quorum {' '.join(line)}" for name, line in self._arguments.items())

    def _known(self, names: Iterable[str]) -> list[str]:
        chosen = list(dict.fromkeys(names)) or list(self._arguments)
        for name in chosen:
            if name not in self._arguments:
                raise QuorumError(f"there is no service {name!r}; the services are {', '.join(self._arguments)}")
        return chosen
