"""The alerts worker: finds what people must know, and delivers it. `worker.py` shows the whole flow."""
