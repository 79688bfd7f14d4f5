"""Rounds the parts of an amount to cents so that they still add up."""

from collections.abc import Iterable
from decimal import Decimal
from fractions import Fraction
from math import floor

from quorum.ledger.money import CENT, multiply


def in_cents(parts: Iterable[Decimal | Fraction], whole: Decimal) -> list[Decimal]:
    """Round each part up or down to a cent, so that they add up to `whole`. The largest remainders go up.

    Raises ValueError if rounding cannot reach `whole`, so it never hides a missing amount.
    """
    exact = [Fraction(part) * 100 for part in parts]
    cents = [floor(part) for part in exact]
    if abs(sum(exact) - Fraction(whole) * 100) >= 1:
        raise ValueError(f"the parts add up to {float(sum(exact)) / 100}, not to {whole}")
    missing = int(Fraction(whole) * 100) - sum(cents)
    for i in sorted(range(len(exact)), key=lambda i: cents[i] - exact[i])[:missing]:
        cents[i] += 1
    return [multiply(count, CENT) for count in cents]
