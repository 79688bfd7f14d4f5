"""Applies spans of market data that need no decision in one pass.

Kernels take arrays one by one, because a call with tuples takes twice as long.
"""
