"""Questions that take many replays, the training of models, and the Python API for scripts and notebooks."""
