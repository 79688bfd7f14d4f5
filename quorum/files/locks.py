"""Exclusive locks on files, between threads and between processes. Closing the file releases its lock."""

import sys
import time
from typing import IO

RETRY_S = 0.05

if sys.platform == "win32":
    import msvcrt

    def lock_file(file: IO[bytes], *, wait: bool = False) -> None:
        """Lock a file. Without `wait`, raises BlockingIOError if it is locked already."""
        while True:
            try:
                return msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
            except PermissionError:
                if not wait:
                    raise BlockingIOError from None
                time.sleep(RETRY_S)

else:
    import fcntl

    def lock_file(file: IO[bytes], *, wait: bool = False) -> None:
        """Lock a file. Without `wait`, raises BlockingIOError if it is locked already."""
        fcntl.flock(file, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
