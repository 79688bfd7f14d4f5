"""The case of every setting of the schema."""

from tests.support.settings import accounts, markets, memory, models, trading, voting

CASES = markets.CASES | trading.CASES | voting.CASES | memory.CASES | models.CASES | accounts.CASES
