"""The arithmetic of money, positions and orders, which the desk, the executors and the reports all follow.

It is pure.
"""
