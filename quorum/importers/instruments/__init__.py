"""What each instrument of an archive is. docs/data.md#check-an-instruments-definition explains it to users.

An import collects what the user states and what the source tells (`names`), completes that with the data (`resolve`),
and stores the definition in `quorum.archive.catalog`. Books read it from there.
"""
