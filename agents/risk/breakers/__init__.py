"""Circuit breakers. `schemas.book.breakers.BREAKERS` is their table, and docs/risk.md explains it.

An open breaker is a constraint, which `board` sets and lifts. The other modules measure what trips them. No breaker
blocks an exit or a stop.
"""
