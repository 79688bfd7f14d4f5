"""Applies spans of market data in one pass, up to the next row that needs a decision. It only skips.

Kernels take arrays one by one, because a call with tuples takes twice as long.
"""
