"""Answers "why" and "why not", in the same words for the command line, the API and reports.

`verdict` explains a model's answer, `causes` any event, and `why_not` a moment without a trade. `text` lays out whole
answers. The sentences for single events are in `quorum.projection.wording`.
"""
