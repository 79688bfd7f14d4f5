"""The cases of the sections that concern voters."""

from tests.support.settings.harness import VOTERS, Case

CASES = {
    "consensus.agree": Case(2, scene=VOTERS),
}
