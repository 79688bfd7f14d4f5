"""Reads what the sweeps of earlier releases have stored."""


def was_interrupted(kind: str, ending: str, *, has_figures: bool) -> bool:
    """Return whether a stored study that does not say so itself was interrupted.

    Up to 0.6.0, an interrupted sweep stored a verdict on luck. Its ending was as if all its rows had failed.
    """
    return kind == "sweep" and ending == "unfinished" and has_figures
