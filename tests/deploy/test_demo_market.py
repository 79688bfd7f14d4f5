"""The market of `make demo-kafka` keeps the voters at BUY, however long a slow machine needs for the story."""

from deploy.kafka.demo.market import TICK_EVERY_S, TICKS_PER_TWEET, tweets
from quorum.agents.text.examination import examine
from quorum.connectors.voters import FINANCE, VADER


def test_no_tweet_of_half_an_hour_is_a_duplicate():
    fingerprints = {
        examine(each, each, is_article=False, compares_by_similarity=False).fingerprint for each in tweets()
    }
    assert len(fingerprints) == len(list(tweets()))
    assert len(fingerprints) * TICKS_PER_TWEET * TICK_EVERY_S > 29 * 60


def test_each_tweet_makes_both_readers_buy_without_the_headline():
    for voter in (FINANCE, VADER):
        assert min(map(voter.score, tweets())) > voter.threshold
