"""A rule and hours for chains of futures."""

HOURS = [f"2024-03-{4 + hour // 24:02}T{hour % 24:02}:00:00Z" for hour in range(31)]
RULE = """\
from quorum import LONG, Want, rule
from quorum.indicators import position

@rule(reenter={reenters})
def wanted(bar, last, held=position):
    hour = 24 * (bar.day - 4) + bar.hour
    return {wants}
"""
