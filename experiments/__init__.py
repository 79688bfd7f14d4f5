"""Questions that take many replays: what each voter earned, whether it was luck, and why live differed."""
