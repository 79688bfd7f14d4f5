"""Hosts the strategies and risk files of live books: reads their journals, and writes to the topic `targets`."""
