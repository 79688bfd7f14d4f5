"""A voter that a case of the settings names."""


def vote(question):
    return {"action": "HOLD", "confidence": 0.5, "reasoning": "As always."}
