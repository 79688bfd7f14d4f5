"""The exchanges that Quorum recognizes, what data vendors call them, and the rules of their stocks."""

import re
from typing import NamedTuple

from quorum.archive.instrument_definition import NONE


class KnownExchange(NamedTuple):
    """An exchange, or several that share their hours and currency."""

    code: str
    """Its market identifier code (ISO 10383), as far as exchange_calendars uses one."""
    currency: str
    """The currency of most of its prices."""
    suffixes: str
    """What Yahoo, Stooq, Reuters and tushare append to its tickers."""
    names: str
    """What TradingView, LEAN and brokers call it."""
    calendar: str = ""
    """Empty if the calendar has the exchange's own code."""
    price_limits_pct: str = ""
    """Daily limits of its stocks, former ones included. Tokyo's depend on the price, and begin at about this."""


STOCK_EXCHANGES = (
    KnownExchange("US", "USD", "", "USA AMEX ARCA NYSEARCA BATS CBOE OTC ARCX XASE", "XNYS"),  # any of its exchanges
    KnownExchange("XNYS", "USD", "", "NYSE"),
    KnownExchange("XNAS", "USD", "OQ", "NASDAQ", "XNYS"),
    KnownExchange("XLON", "GBp", "L UK LON LSE", "LSE LON"),
    KnownExchange("XETR", "EUR", "DE XETRA", "XETRA IBIS"),
    KnownExchange("XTKS", "JPY", "T JP", "TSE TYO JPX TSEJ", price_limits_pct="14"),
    KnownExchange("XSHG", "CNY", "SS SH", "SSE SHSE"),
    KnownExchange("XSHE", "CNY", "SZ", "SZSE", "XSHG"),
    KnownExchange("BJSE", "CNY", "BJ", "", "XSHG"),
    KnownExchange("XHKG", "HKD", "HK", "HKEX SEHK"),
    KnownExchange("XNSE", "INR", "NS NSE", "NSE INDIA", "XBOM", "2,5,10,20"),
    KnownExchange("XBOM", "INR", "BO BSE", "BSE", price_limits_pct="2,5,10,20"),
    KnownExchange("XKRX", "KRW", "KS KQ", "KRX KOSDAQ", price_limits_pct="15,30"),
    KnownExchange("XTAI", "TWD", "TW TWO", "TWSE TPEX", price_limits_pct="7,10"),
    KnownExchange("XTSE", "CAD", "TO V NE", "TSX TSXV NEO"),
    KnownExchange("XASX", "AUD", "AX AU", "ASX"),
    KnownExchange("BVMF", "BRL", "SA", "BMFBOVESPA B3"),
    KnownExchange("XPAR", "EUR", "PA", "EURONEXT SBF"),
    KnownExchange("XSWX", "CHF", "SW VX", "SIX"),
    KnownExchange("XAMS", "EUR", "AS", "AEB"),
    KnownExchange("XBRU", "EUR", "BR", ""),
    KnownExchange("XLIS", "EUR", "LS", ""),
    KnownExchange("XMAD", "EUR", "MC", "BME"),
    KnownExchange("XMIL", "EUR", "MI", "MIL BVME"),
    KnownExchange("XFRA", "EUR", "F MU BE", "FWB"),
    KnownExchange("XSTU", "EUR", "SG", "SWB"),
    KnownExchange("XDUS", "EUR", "DU", "DUS"),
    KnownExchange("XHAM", "EUR", "HM", "HAM"),
    KnownExchange("XWBO", "EUR", "VI", "VIE"),
    KnownExchange("XDUB", "EUR", "IR", ""),
    KnownExchange("ASEX", "EUR", "AT", "ATHEX"),
    KnownExchange("XHEL", "EUR", "HE", "OMXHEX"),
    KnownExchange("XTAL", "EUR", "TL", "OMXTSE"),
    KnownExchange("XRIS", "EUR", "RG", "OMXRSE"),
    KnownExchange("XLIT", "EUR", "VS", "OMXVSE"),
    KnownExchange("XSTO", "SEK", "ST", "OMXSTO"),
    KnownExchange("XCSE", "DKK", "CO", "OMXCOP"),
    KnownExchange("XOSL", "NOK", "OL", "OSL"),
    KnownExchange("XICE", "ISK", "IC", "OMXICE"),
    KnownExchange("XWAR", "PLN", "WA PL", "GPW"),
    KnownExchange("XPRA", "CZK", "PR", "PSECZ"),
    KnownExchange("XBUD", "HUF", "BD HU", "BET"),
    KnownExchange("XBSE", "RON", "RO", "BVB"),
    KnownExchange("XMOS", "RUB", "ME", "MOEX RUS"),
    KnownExchange("XIST", "TRY", "IS", "BIST", price_limits_pct="10,20"),
    KnownExchange("XTAE", "ILA", "TA", "TASE"),
    KnownExchange("XSAU", "SAR", "SR", "TADAWUL", price_limits_pct="10"),
    KnownExchange("XDFM", "AED", "AE", "DFM"),
    KnownExchange("DSMD", "QAR", "QA", "QSE", NONE),
    KnownExchange("XCAI", "EGP", "CA", "EGX", NONE),
    KnownExchange("XJSE", "ZAc", "JO", "JSE"),
    KnownExchange("XKAR", "PKR", "KA", "PSX"),
    KnownExchange("XSES", "SGD", "SI", "SGX"),
    KnownExchange("XKLS", "MYR", "KL", "MYX", price_limits_pct="30"),
    KnownExchange("XBKK", "THB", "BK", "SET", price_limits_pct="30"),
    KnownExchange("XIDX", "IDR", "JK", "IDX", price_limits_pct="7,15,20,25,35"),
    KnownExchange("XPHS", "PHP", "PS", "PSE"),
    KnownExchange("XSTC", "VND", "VN", "HOSE", NONE, "7"),
    KnownExchange("XNZE", "NZD", "NZ", "NZX"),
    KnownExchange("XMEX", "MXN", "MX", "BMV"),
    KnownExchange("XBUE", "ARS", "BA", "BCBA"),
    KnownExchange("XSGO", "CLP", "SN", "BCS"),
    KnownExchange("XBOG", "COP", "CL", "BVC"),
    KnownExchange("XLIM", "PEN", "LM", "BVL"),
)
"""The most common come first, because the first one is assumed where several fit the data."""
FUTURES_EXCHANGES = (
    KnownExchange("CMES", "USD", "CME CBT NYM CMX", "CME CBOT NYMEX COMEX GLOBEX"),
    KnownExchange("IEPA", "USD", "NYB", "ICE ICEUS"),
    KnownExchange("XCBF", "USD", "", "CFE"),
    KnownExchange("XEUR", "EUR", "", "EUREX"),
    KnownExchange("XHKF", "HKD", "", "HKFE", "XHKG"),
    KnownExchange("XOSE", "JPY", "", "", "XTKS"),
    KnownExchange("IFEU", "USD", "", "ICEEUR", NONE),
    KnownExchange("XIMC", "INR", "", "MCX", NONE),
    KnownExchange("XSGE", "CNY", "SHF INE", "SHFE", "XSHG"),
    KnownExchange("XDCE", "CNY", "DCE", "DCE", "XSHG"),
    KnownExchange("XZCE", "CNY", "ZCE", "CZCE ZCE", "XSHG"),
    KnownExchange("XTAF", "TWD", "", "TAIFEX", "XTAI"),
    KnownExchange("CCFX", "CNY", "CFX", "CFFEX", "XSHG"),
)
_ALL = STOCK_EXCHANGES + FUTURES_EXCHANGES
BY_NAME = {name: each for each in _ALL for name in (each.code, *each.names.split())}
BY_SUFFIX = {suffix: each for each in _ALL for suffix in (each.code, *each.suffixes.split())}
CRYPTO_EXCHANGES = frozenset(
    """BINANCE BINANCEUS BINANCEUSDM BITFINEX BITGET BITMEX BITSTAMP BYBIT COINBASE DERIBIT DYDX GATEIO GEMINI HUOBI
    HYPERLIQUID KRAKEN KUCOIN MEXC OKX POLONIEX UPBIT""".split()
)
SEVERAL_CURRENCIES = ("XLON", "XSWX", "XSES")
"""Exchanges at which many funds and some stocks are quoted in a foreign currency."""
CHINESE = ("XSHG", "XSHE", "BJSE")

_INDICES = {
    "US": "GSPC SPX SP500 S&P500 DJI DJIA DOWJONES NASDAQ100 RUSSELL2000 IXIC NDX NDQ RUT NYA VIX",
    "XLON": "FTSE FTSE100 UKX FTMC",
    "XETR": "GDAXI DAX MDAXI STOXX50E SX5E EUROSTOXX",
    "XTKS": "N225 NI225 NKX NIKKEI NIKKEI225 TOPIX",
    "XHKG": "HSI HSCE HANGSENG",
    "XNSE": "NSEI NIFTY NIFTY50 NSEBANK BANKNIFTY",
    "XBOM": "BSESN SENSEX BSESENSEX",
    "XKRX": "KS11 KOSPI",
    "XTAI": "TWII TAIEX",
    "XTSE": "GSPTSE",
    "XASX": "AXJO AORD ASX200 S&PASX",
    "BVMF": "BVSP IBOV IBOVESPA BOVESPA",
    "XPAR": "FCHI CAC40 N100",
    "XSWX": "SSMI",
    "XAMS": "AEX",
    "XMAD": "IBEX35",
    "XWAR": "WIG WIG20",
    "XIDX": "JKSE",
    "XMEX": "MXX",
    "XMIL": "FTSEMIB",
    "XIST": "XU100 BIST100",
    "XMOS": "IMOEX",
    "XSHG": "SSEC CSI300 HS300",
    "XSTC": "VNINDEX VN30",
}
INDICES = {name: code for code, names in _INDICES.items() for name in names.split()}
"""The exchanges of well-known indices."""

_A_SHARES = {
    r"(60|00)\d{4}": "5,10",  # 5 is for companies under special treatment
    r"30\d{4}": "5,10,20",  # ChiNext has had 20 since August 2020
    r"68\d{4}": "20",
    r"(43|8\d|92)\d{4}": "30",
    r"(51[02567]|56\d|588)\d{3}": "10,20",  # funds of A shares
}
_B_SHARES = {"900": "USD", "200": "HKD"}


def stock_rules(exchange: KnownExchange, ticker: str) -> dict[str, str]:
    """Return the trading rules that follow from the exchange at which a stock is listed."""
    if exchange.code not in CHINESE:
        return {"price_limits_pct": exchange.price_limits_pct} if exchange.price_limits_pct else {}
    if currency := _B_SHARES.get(ticker[:3]):
        return {"currency": currency, "price_limits_pct": "5,10", "same_day_sale": "false"}
    if re.fullmatch(r"(1[12]\d|51[138])\d{3}", ticker):  # bonds, and funds of bonds, gold and foreign stocks
        return {}
    limits = next((limits for pattern, limits in _A_SHARES.items() if re.fullmatch(pattern, ticker)), "5,10,20")
    return {"price_limits_pct": limits, "same_day_sale": "false"}
