"""The archive: recorded events in Parquet files, in a folder or a bucket.

`layout.py` says what is stored where. `importers` and `backfill` write, and `reader` reads.
"""
