"""The archive: recorded events in Parquet files, in a folder or a bucket.

`layout.py` says what is stored where, and `reader` reads it. `quorum.importers` writes it.
"""
