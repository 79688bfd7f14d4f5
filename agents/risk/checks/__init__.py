"""The pre-trade checks. `table` lists them, `conditions` and `room` measure, and `run` applies them to an entry."""
