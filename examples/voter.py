"""A voter of kind `python`: buys what is oversold unless the news is bad. See docs/voting.md."""


def vote(question):
    """Answer one question."""
    price = question.price
    if price.rsi < 35 and all(text.sentiment > -0.5 for text in question.texts):
        return {"action": "BUY", "confidence": 0.7, "reasoning": f"RSI is {price.rsi:.0f}, and no news is bad."}
    if price.rsi > 65:
        return {"action": "SELL", "confidence": 0.6, "reasoning": f"RSI is {price.rsi:.0f}."}
    return {"action": "HOLD", "confidence": 0.5, "reasoning": "Neither oversold nor overbought."}
