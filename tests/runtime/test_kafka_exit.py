"""A command's exit code and output survive the threads of Kafka's clients."""

import subprocess
import sys

import pytest

# Answers arrive every millisecond while the process ends. With Python's teardown, most such processes crash.
LATE_ANSWERS = """
import atexit, sys
from quorum.cli import main

def command():
    from confluent_kafka.admin import AdminClient
    global client
    client = AdminClient({{"log_level": 0}})
    for delay_ms in range(1, 600):
        client.list_consumer_groups(request_timeout=delay_ms / 1000)
    atexit.register(print, "cleaned up", end="")
    sys.exit({exit_code})

main._dispatch = command
main.run()
"""


@pytest.mark.parametrize("exit_code", [0, 3, 5])
def test_late_answers_to_an_admin_client_do_not_change_how_a_command_ends(exit_code):
    program = LATE_ANSWERS.format(exit_code=exit_code)
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (exit_code, "cleaned up")
