"""The form `PATH=VALUE`, in which options change settings and a book lists their origins."""

import re


def split_assignment(text: str) -> tuple[str, str]:
    """Split `PATH=VALUE`. The path is empty if the text has another form.

    The name of an instrument may have an `=` too, as in `instruments.ES=F.lot_size=1`.
    """
    of_instrument = re.match(r"(instruments\.[^=\s]+=[A-Z][^=\s]*\.[a-z_.]+)=(.*)", text, re.DOTALL)
    if of_instrument:
        return of_instrument[1], of_instrument[2]
    path, equals, value = text.partition("=")
    return (path, value) if equals else ("", text)
