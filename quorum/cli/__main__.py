"""Starts `quorum`, also as `python -P -m quorum.cli`."""

import os

from quorum.runtime.import_path import make_safe


def main() -> None:
    """Run the command line. Its libraries are imported only once the working directory cannot supply them."""
    make_safe()
    os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "4")  # numpy's idle threads would spin for a third of a second
    from quorum.cli.main import run

    run()


if __name__ == "__main__":
    main()
