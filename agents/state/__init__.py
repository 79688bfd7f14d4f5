"""All state of the trading core. Each stage writes only the module of its own name, and may read any."""
