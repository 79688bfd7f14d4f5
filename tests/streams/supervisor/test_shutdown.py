"""The first signal requests a stop, the second ends the process."""

import json
import signal
import subprocess
import sys

import pytest

from quorum.runtime.crashes import CRASHED
from quorum.streams.supervisor.shutdown import SIGNALS, stop_on_signal
from tests.support.architecture.tree import ROOT
from tests.support.patience import PATIENCE_S

STUBBORN = """
import signal, threading
from quorum.streams.supervisor.shutdown import stop_on_signal
with stop_on_signal() as stopping:
    signal.raise_signal(signal.{first})
    stopping.wait()
    print("asked", flush=True)
    signal.raise_signal(signal.{second})
    threading.Event().wait()
"""


@pytest.mark.parametrize("number", SIGNALS)
def test_a_signal_sets_the_event_and_the_handlers_are_restored(number: signal.Signals) -> None:
    before = [signal.getsignal(each) for each in SIGNALS]
    with stop_on_signal() as stopping:
        assert not stopping.is_set()
        signal.raise_signal(number)
        assert stopping.wait(PATIENCE_S)
    assert [signal.getsignal(each) for each in SIGNALS] == before


@pytest.mark.slow
def test_a_signal_that_another_thread_receives_wakes_the_main_one() -> None:
    script = """
import signal, threading
from quorum.streams.supervisor.shutdown import stop_on_signal
with stop_on_signal() as stopping:
    threading.Timer(0.2, signal.raise_signal, [signal.SIGTERM]).start()
    stopping.wait()
"""
    assert subprocess.run([sys.executable, "-c", script], cwd=ROOT, timeout=PATIENCE_S, check=False).returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second", "code"), [("SIGTERM", "SIGINT", 130), ("SIGINT", "SIGTERM", 143)])
def test_a_second_signal_ends_a_hanging_process(first: str, second: str, code: int) -> None:
    script = STUBBORN.format(first=first, second=second)
    ended = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert (ended.returncode, ended.stdout) == (code, "asked\n")


@pytest.mark.slow
def test_a_process_that_hangs_after_a_signal_ends_by_itself() -> None:
    script = """
import signal, threading
from quorum.streams.supervisor import shutdown

asked, end_process = threading.Event(), shutdown.end_process
shutdown.END_S = 0.2
shutdown.end_process = lambda reason: asked.wait() and end_process(reason)
with shutdown.stop_on_signal() as stopping:
    signal.raise_signal(signal.SIGTERM)
    stopping.wait()
    print("asked", flush=True)
    asked.set()
    threading.Event().wait()
"""
    ended = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert (ended.returncode, ended.stdout) == (CRASHED, "asked\n")


@pytest.mark.slow
def test_a_process_that_gives_up_logs_what_its_threads_wait_for() -> None:
    script = """
import threading
from quorum.streams.supervisor.monitoring.logs import configure
from quorum.streams.supervisor.shutdown import end_process

def wait_for_the_broker():
    waiting.set()
    threading.Event().wait()

configure("desk")
waiting = threading.Event()
threading.Thread(target=wait_for_the_broker, name="consumer").start()
waiting.wait()
end_process("planned")
"""
    ended = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )

    stacks = json.loads(ended.stderr)["stacks"]
    (calls,) = [calls for thread, calls in stacks.items() if thread.startswith("consumer")]
    assert ended.returncode == CRASHED
    assert any(call.startswith("wait_for_the_broker:") for call in calls)


@pytest.mark.slow
def test_a_crash_in_native_code_leaves_a_stack() -> None:
    program = "import ctypes; from quorum.cli import main; main.app = lambda **_: ctypes.string_at(0); main.run()"
    ended = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert ended.returncode == -signal.SIGSEGV
    assert "Segmentation fault" in ended.stderr
    assert "in string_at" in ended.stderr
