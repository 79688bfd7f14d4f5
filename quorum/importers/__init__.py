"""The tools that fill an archive and check it. What they store is defined in `quorum.archive`.

`files` imports files and `downloads` fetches from data sources. Both use `instruments` to infer what an instrument is,
and `merging` to join new rows with stored ones. `checks` inspects the result.
"""
