"""Word lists that score the tone of a text, and that find claims which would move a market.

The lists are coarse on purpose: voters with real lexicons or models give opinions, while this score costs nothing. The
lists never change, so the scores in old logs stay valid.
"""

import re

POSITIVE = frozenset(
    "adopt adoption adopts approval approve approved approves beat beats boom breakout bull bullish buy climb climbs"
    " gain gains growth high highs jump jumps launch launches moon optimism optimistic outperform partnership pump"
    " rally rallies rallied record rebound rebounds recover recovers rise rises rising rose soar soared soars strong"
    " surge surged surges support upgrade upgraded upside win wins".split()
)
NEGATIVE = frozenset(
    "attack ban banned bans bear bearish breach bubble collapse collapses collapsed crackdown crash crashed crashes"
    " crime decline declines default delay denied denies down downgrade drop dropped drops dump dumped fall falling"
    " falls fear fears fell fraud hack hacked hacks halt illegal investigation lawsuit liquidation loss losses low"
    " negative panic plummet plummets plunge plunged plunges probe reject rejected rejection rejects risk scam sell"
    " selloff shutdown slump stolen sue sues theft tumble tumbles warning warns weak worst".split()
)

_WORD = re.compile(r"[a-z]+|[^\W\d_a-z]+")


def words(text: str) -> list[str]:
    """Return the words of a text in lower case, without links and handles.

    A word is a run of the letters a to z, or a run of any other letters. Only words of the first kind can be in the
    lists above. In a language without spaces, a run is a phrase.
    """
    prose = " ".join(token for token in text.lower().split() if not token.startswith(("http", "@", "www.")))
    runs: list[str] = _WORD.findall(prose)
    if prose.isascii():
        return runs
    return [run for run in runs if run.isalpha()]  # the pattern also matches "½", which is not a word


def polarity(text_words: list[str]) -> float:
    """Return the sentiment of a text's words, from -1 if all rated words are negative to 1, or 0 if none is rated."""
    positive_count = len([word for word in text_words if word in POSITIVE])
    negative_count = len([word for word in text_words if word in NEGATIVE])
    rated_count = positive_count + negative_count
    return (positive_count - negative_count) / rated_count if rated_count else 0.0


CLAIMS: dict[str, frozenset[str]] = {
    kind: frozenset(claim_words.split())
    for kind, claim_words in {
        "crash": "crash crashed crashes crashing plunge plunged plunges plunging plummet plummeted plummets plummeting"
        " collapse collapsed collapses collapsing tumble tumbled tumbles tumbling nosedive nosedives nosedived"
        " freefall meltdown crater craters cratered",
        "surge": "soar soared soars soaring skyrocket skyrocketed skyrockets skyrocketing surge surged surges surging"
        " rocketed",
        "hack": "hack hacked hacks hacker hackers hacking breach breached breaches exploit exploited exploits heist"
        " stolen steal steals stole theft drained drain drains compromised backdoor",
        "ban": "ban banned banning bans outlaw outlawed outlaws outlawing prohibit prohibited prohibits prohibition"
        " criminalise criminalize seize seized seizes seizure confiscate confiscated crackdown shutdown",
        "bankruptcy": "bankrupt bankruptcy insolvent insolvency default defaulted defaults liquidator receivership",
        "suspension": "halted halts freezes froze frozen suspends suspended delist delisted delists",
        "approval": "approve approved approves approval greenlight greenlit greenlights authorise authorised authorize"
        " authorized legalise legalised legalize legalized legalizes tender",
        "rejection": "reject rejected rejects rejection deny denied denies denial refuse refused refuses disapprove"
        " disapproved veto vetoed",
        "charge": "arrest arrested arrests indict indicted indicts indictment sue sued sues lawsuit"
        " fraud fraudulent ponzi raid raided raids",
        "purchase": "acquire acquired acquires acquisition takeover buyout",
    }.items()
}
"""Kinds of claims that would move a market if they were true, each with the words that make it."""


def claims_in(text_words: list[str]) -> tuple[str, ...]:
    """Return the kinds of market-moving claims, such as `hack`, that a text's words make, in the order of `CLAIMS`."""
    return tuple(kind for kind, claim_words in CLAIMS.items() if not claim_words.isdisjoint(text_words))
