"""Puts a log's events into the same words for alerts, commands, the API and reports.

`describe` has the sentence for each event, and `evidence` explains an order. `reasons` and `checks` word what risk has
rejected.
"""
