"""From the idea to reality: what each friction took from the return of a run. See docs/guides/explaining.md."""
