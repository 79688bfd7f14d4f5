"""FinBERT as a voter: `models: {finbert: {kind: python, code: finbert_voter.py}}`. It needs the extra `training`."""

from functools import lru_cache
from statistics import fmean

from transformers import pipeline

THRESHOLD = 0.2
classify = pipeline("text-classification", model="ProsusAI/finbert", top_k=None)


@lru_cache(8192)
def score(text):
    """Return the probability that a text is positive, less that it is negative."""
    chances = {each["label"].lower(): each["score"] for each in classify([text], truncation=True)[0]}
    return chances["positive"] - chances["negative"]


def vote(question):
    """Follow the mean tone of the texts, or abstain if there are none."""
    if not question.texts:
        return {"action": "HOLD", "confidence": 0, "reasoning": "No text to read."}
    tone = fmean(score(each.text) for each in question.texts)
    if abs(tone) < THRESHOLD:
        action = "HOLD"
    elif tone > 0:
        action = "BUY"
    else:
        action = "SELL"
    confidence = 1 - abs(tone) if action == "HOLD" else abs(tone)
    return {"action": action, "confidence": confidence, "reasoning": f"The texts score {tone:+.2f}."}
