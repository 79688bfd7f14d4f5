"""Data derived from raw records: bars of trades and sentiment of texts. Live workers and batch builds share the same
rules.
"""
