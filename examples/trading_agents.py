#!~/tradingagents/bin/python
"""TradingAgents 0.3.0 as a voter. Line 1 names the Python in which it is installed; see docs/voting.md."""

from tradingagents.agents.utils import market_data_validation_tools as verifier
from tradingagents.dataflows.interface import VENDOR_METHODS
from tradingagents.default_config import DEFAULT_CONFIG
from tradingagents.graph.trading_graph import TradingAgentsGraph

VOTES = {"Buy": ("BUY", 0.9), "Overweight": ("BUY", 0.7), "Underweight": ("SELL", 0.7), "Sell": ("SELL", 0.9)}
NAMES = {"close_50_sma": "sma(50)", "close_200_sma": "sma(200)", "close_10_ema": "ema(10)", "vwma": "vwma(14)"}
NAMES |= {"macd": "macd().line", "macds": "macd().signal", "macdh": "macd().histogram", "boll": "sma(20)"}
NAMES |= {"boll_ub": "bollinger().upper", "boll_lb": "bollinger().lower"}


def vote(question):
    """Let the firm decide, with Quorum's tools as its only vendor of data."""
    tools = question.tools
    vendor = dict.fromkeys(VENDOR_METHODS, lambda *_: "Not available.")
    vendor["get_stock_data"] = verifier.build_verified_market_snapshot = lambda *_: str(tools.candles())
    vendor["get_indicators"] = lambda _, name, *__: str(tools.indicator(name=NAMES.get(name, f"{name}()")))
    vendor["get_news"] = vendor["get_global_news"] = lambda *_: str(tools.news())
    vendor["get_fundamentals"] = lambda *_: str(tools.fundamentals())
    VENDOR_METHODS.update({method: {"quorum": function} for method, function in vendor.items()})
    config = DEFAULT_CONFIG | {"backend_url": question.url, "deep_think_llm": "gpt", "quick_think_llm": "gpt"}
    config["tool_vendors"] = dict.fromkeys(vendor, "quorum")
    firm = TradingAgentsGraph(["market", "news", "fundamentals"], config=config)
    state, rating = firm.propagate(question.symbols[0], question.date)
    action, confidence = VOTES.get(rating, ("HOLD", 0.5))
    return {"action": action, "confidence": confidence, "reasoning": state["final_trade_decision"][:20_000]}
