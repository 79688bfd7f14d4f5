"""A user's risk file that halves every entry."""

from quorum import Cap, risk_check


@risk_check
def halve(entry, account):
    return Cap(entry.notional / 2, "half")
