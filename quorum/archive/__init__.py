"""The archive: recorded events in Parquet files, in a folder or a bucket.

`layout.py` says what is stored where. `importers`, `backfill` and `lake` write, and `reader` reads.
"""
