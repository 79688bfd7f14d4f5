"""Headlines, with what the voter `finance` makes of them."""

SCORES = {
    "Operating profit rose to EUR 13.1 mn from EUR 8.7 mn": 0.9976,
    "Operating profit fell to EUR 8.7 mn from EUR 13.1 mn": -0.9771,
    "Goldman downgrades the airline to sell": -0.6079,
    "$ABC: Evercore raises target to $210 from $180": 0.9983,
    "Shares are not weak": -0.0617,
    "The annual general meeting will be held on 4 May": -0.0084,
    "": -0.0054,
}
"""Exact score of each text."""
SIGNS = {
    "profit rose to EUR 13.1 mn from EUR 8.7 mn": {"=good~up", "=good#up"},
    "sales of 8.7 mln euro, compared with 13.1 mln": {"=good#down"},
    "cut its forecast from 5% to 3%": {"=good~down", "=good#down"},
    "the loss narrowed to EUR 1.2 m from EUR 1,500 thousand": {"=bad~down", "=bad#down"},
    "costs went up by 4 pct": {"=bad~up"},
    "demand did not grow": {"=!good~up"},
    "moved from 3 offices in 2007 to Rome": set(),
    "$ABC -4.5% after hours": {"=-%"},
    "not a good quarter": {"=!good"},
    "bulls at $ABC. Costs are down": {"=good", "=bad~down"},
}
"""Features starting with `=` in each text, without those in `BALANCE`."""
