"""All that a desk remembers. Each record is written by one folder of `agents`, and read by any."""
