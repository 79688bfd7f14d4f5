"""Starts `quorum`, also as `python -P -m quorum.cli`."""

from quorum.importpath import make_safe


def main() -> None:
    """Run the command line. Its libraries are imported only once the working directory cannot supply them."""
    make_safe()
    from quorum.cli.main import run

    run()


if __name__ == "__main__":
    main()
