"""A small file of prices to upload."""

from datetime import date, timedelta
from math import sin


def daily_csv(seed: int = 0, days: int = 300, dates: str = "%Y-%m-%d") -> bytes:
    """Return daily bars that swing enough for most rules to trade."""
    lines = ["Date,Open,High,Low,Close,Volume"]
    for n in range(days):
        day = date(2023, 1, 1) + timedelta(n)
        a, b = (100 + 6 * sin(seed + k / 9) + sin(k * k) for k in (n, n + 1))
        lines.append(f"{day:{dates}},{a:.2f},{max(a, b) + 0.3:.2f},{min(a, b) - 0.3:.2f},{b:.2f},{100_001 + n}")
    return "\n".join(lines).encode()
