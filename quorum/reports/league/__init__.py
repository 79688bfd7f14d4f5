"""The league: each way of asking a model, the vote and always-BUY, on the same days and after the bill."""
