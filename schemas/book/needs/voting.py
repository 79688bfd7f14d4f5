"""What the settings of voters, texts, memory and accounts need."""

from quorum.schemas.book.needs.need import Need

VOTING_NEEDS = (
    Need(
        "lessons.trust",
        "without `learn: true`; set that, or remove this setting",
        lambda _, x: x.learn,
        "lessons.learn",
    ),
)
