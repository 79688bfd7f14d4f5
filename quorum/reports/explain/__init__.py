"""Answers "why" and "why not", in the same words for the command line, the API and reports.

`describe` has the sentence for each event, and `text` lays out whole answers. `evidence` explains an order, `verdict` a
model's answer, `causes` any event, and `why_not` a moment without a trade. `reasons` and `checks` word what
risk has refused.
"""
