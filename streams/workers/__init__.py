"""One folder for each role of a live system, such as the sequencer or the desk. Each reads topics and writes others."""
