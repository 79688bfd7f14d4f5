"""The ingestion stage: turns market data into prices and bars, and raw texts into vetted news. See `stage.py`."""
