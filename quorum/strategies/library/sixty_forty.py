"""Hold 60 % in the book's first instrument and 40 % in its second, and restore that each month."""

from quorum import portfolio


@portfolio(every="month")
def sixty_forty(day, first=0.6):
    """A list of weights is in the order of `instruments`."""
    return [first, 1 - first]
