"""Measures fine-tuning on a GPU under a cap on its memory. `make bench-training` runs it."""
