"""Book files: reads one with its overrides, prompt and code, and writes a new one."""
