"""The pre-trade checks. `table` lists them, `conditions`, `prices` and `room` measure, and `run` applies them."""
