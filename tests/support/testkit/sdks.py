"""One session through a venue's own SDK: `sdks.py NAME URL KEY SECRET SYMBOL`. It runs in .venv-sdks, without Quorum.

Each function cancels a limit order, buys 2, places a stop at 490, and yields. After the price has fallen, it goes on.
What it yields is the position and the number of open orders, as the SDK reads them.
"""

# mypy: disable-error-code="import-not-found"
# ruff: noqa: PLC0415 - a run needs one SDK

import sys
from collections.abc import Iterator

Session = Iterator[tuple[float, int]]


def bybit(url: str, key: str, secret: str) -> Session:
    from pybit.unified_trading import HTTP

    client = HTTP(api_key=key, api_secret=secret, recv_window=600_000, timeout=600)
    client.endpoint = url
    market = {"category": "linear", "symbol": "BTCUSDT"}
    client.set_leverage(**market, buyLeverage="3", sellLeverage="3")
    limit = client.place_order(**market, side="Buy", orderType="Limit", qty="2", price="400")
    client.cancel_order(**market, orderId=limit["result"]["orderId"])
    client.place_order(**market, side="Buy", orderType="Market", qty="2")
    stop = {"triggerPrice": "490", "triggerDirection": 2, "reduceOnly": True}
    client.place_order(**market, **stop, side="Sell", orderType="Market", qty="2")
    assert client.get_executions(**market)["result"]["list"][0]["execQty"] == "2"
    while True:
        (position,) = client.get_positions(**market)["result"]["list"]
        yield float(position["size"]), len(client.get_open_orders(**market)["result"]["list"])


def okx(url: str, key: str, secret: str) -> Session:
    from okx.Account import AccountAPI
    from okx.Trade import TradeAPI

    account, trade = (api(key, secret, "passphrase", domain=url) for api in (AccountAPI, TradeAPI))
    name = "BTC-USDT-SWAP"
    account.timeout = None
    trade.timeout = None
    answer = account.set_leverage("3", "isolated", name)
    assert answer["code"] == "0", answer
    trade.cancel_order(name, trade.place_order(name, "isolated", "buy", "limit", "2", px="400")["data"][0]["ordId"])
    trade.place_order(name, "isolated", "buy", "market", "2")
    trade.place_algo_order(name, "isolated", "sell", "conditional", "2", slTriggerPx="490", slOrdPx="-1")
    assert trade.get_fills_history("SWAP")["data"][0]["fillSz"] == "2"
    while True:
        orders = trade.get_order_list()["data"] + trade.order_algos_list("conditional")["data"]
        yield float(account.get_positions()["data"][0]["pos"]), len(orders)


def hyperliquid(url: str, key: str, secret: str) -> Session:
    from eth_account import Account
    from hyperliquid.exchange import Exchange

    client = Exchange(Account.from_key(secret), url, account_address=key)
    client.update_leverage(3, "BTC")
    limit = client.order("BTC", True, 2, 400, {"limit": {"tif": "Gtc"}})
    assert limit["status"] == "ok", limit
    client.cancel("BTC", limit["response"]["data"]["statuses"][0]["resting"]["oid"])
    assert "filled" in client.market_open("BTC", True, 2)["response"]["data"]["statuses"][0]
    client.order("BTC", False, 2, 450, {"trigger": {"triggerPx": 490, "isMarket": True, "tpsl": "sl"}}, True)
    assert client.info.user_fills_by_time(key, 0)[0]["sz"] == "2"
    while True:
        (held,) = client.info.user_state(key)["assetPositions"]
        yield float(held["position"]["szi"]), len(client.info.frontend_open_orders(key))


def alpaca(url: str, key: str, secret: str) -> Session:
    from alpaca.trading import LimitOrderRequest, MarketOrderRequest, StopOrderRequest, TradingClient

    client = TradingClient(key, secret, url_override=url)
    terms = {"symbol": "SPY", "qty": 2, "time_in_force": "gtc"}
    assert client.get_account().cash == "10000"
    client.cancel_order_by_id(client.submit_order(LimitOrderRequest(**terms, side="buy", limit_price=400)).id)
    bought = client.submit_order(MarketOrderRequest(**terms, side="buy"))
    client.submit_order(StopOrderRequest(**terms, side="sell", stop_price=490))
    assert client.get_order_by_id(bought.id).status == "filled"
    while True:
        yield sum((float(each.qty) for each in client.get_all_positions()), 0.0), len(client.get_orders())


if __name__ == "__main__":
    import requests

    name, url, key, secret, symbol = sys.argv[1:]
    refusal = ""
    try:
        next(globals()[name](url, key, secret[:-2] + "00"))
    except Exception as error:  # noqa: BLE001 - each SDK has its own
        refusal = str(error)
    assert any(code in refusal for code in ("10004", "50113", "Wallet does not exist", "40110000")), refusal
    session = globals()[name](url, key, secret)
    assert next(session) == (2, 1)
    requests.post(f"{url}/control/price", json={"symbol": symbol, "price": 489}, timeout=600).raise_for_status()
    assert next(session) == (0, 0)
