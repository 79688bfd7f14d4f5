"""Another voter that a case of the settings names."""


def vote(question):
    return {"action": "BUY", "confidence": 0.5, "reasoning": "As always."}
