"""The names that files give their columns. A column with another name is the user's to state with `--map`."""

import re
from collections import defaultdict
from collections.abc import Iterable
from functools import lru_cache

from quorum.importers.files import text_names

_TIME = """
    ts_event unix unix_timestamp unix_time timestamp datetime date_time open_time opentime event_time event_ns time_utc
    utc_time gmt_time local_time datetime_utc date_utc time_msc time date trade_date date1 traddt dtyyyymmdd day t
    window_start start_time starttime start begin mts epoch candle_begin_time 日期 交易日期 时间 交易时间 日付 날짜 일자
    datum fecha data дата tarih tanggal ngày zeit tradedate trading_date dates nav_date 年月日
    データ日付 日時 交易日 dato päivämäärä séance tarikh ngay تاریخ التاريخ תאריך ημερομηνία
"""
_RECEIVED = "observed_at recv_ns recv_time received_at local_timestamp ts_recv"
_KEY = "key instrument symbol ticker"
_SYMBOL = """
    symbol ticker tckrsymb instrument key pair contract sym code ts_code stock_code order_book_id instrument_id tic
    股票代码 证券代码 代码 secid isin permno security stock asset coin name company
"""
_PRICES = {
    "open": """open o open_price opening_price opnpric first 开盘 开盘价 今开 開盤價 始値 시가 eröffnung erster
        eröffnungskurs apertura abertura ouverture ouv otwarcie откр открытие açılış pembukaan
        opening 開盤 开市 開市 寄付 mở mở_cửa giá_mở_cửa öppen öppning åpning avaus buka kurs_otwarcia افتتاح פתיחה""",  # noqa: RUF001
    "high": """high h high_price highest_price hghpric max 最高 最高价 最高價 高値 고가 hoch höchstkurs máximo
        máxima máx massimo plus_haut haut najwyzszy макс максимум yüksek tertinggi
        highest day_high 高 maximo maxima hoog högst högsta høy ylin cao cao_nhất giá_cao_nhất tinggi najwyższy maks
        kurs_maksymalny tageshoch أعلى גבוה""",
    "low": """low l low_price lowest_price lwpric min 最低 最低价 最低價 安値 저가 tief tiefstkurs mínimo mínima
        mín minimo plus_bas bas najnizszy мин минимум düşük terendah
        lowest day_low 低 minima laag lägst lägsta lav alin thấp thấp_nhất giá_thấp_nhất rendah najniższy
        kurs_minimalny tagestief أدنى נמוך""",
    "close": """close c close_price closing_price clspric close_last last last_price latest price settle 收盘
        收盘价 收盤價 終値 종가 schluss schlusskurs zuletzt cierre último fechamento ultimo chiusura dernier
        clôture zamkniecie цена закрытие şimdi terakhir px_last
        closing 收盤 收市 引値 현재가 lần_cuối đóng_cửa giá_đóng_cửa laatste slot senaste stängning siste viimeisin
        kapanış penutupan tutup ostatnio zamknięcie kurs_zamknięcia cloture clot fermeture اخر_سعر إغلاق נעילה
        nav net_asset_value 单位净值 基準価額""",  # noqa: RUF001
}
OHLC = tuple(_PRICES)
_DERIVED = re.compile("time|date|pre|next|lag|ret|pct|ch(an)?g|diff|log|norm|scaled|ratio|vol|size")
"""Words that make a column something other than a price of its own bar, as in `HighTime` and `LogClose`."""
_VOLUME = """
    volume v tickvol tick_volume tickqty vol total_volume totalvolume volumefrom base_volume ttl_trd_qnty tottrdqty
    ttltradgvol total_traded_quantity shares_traded no_of_shares 成交量 成交股數 出来高 거래량
    volumen stück stücke wolumen объём объем hacim px_volume
    volumn hac kl khối_lượng wol volym 交易量 売買高 الحجم
"""
_MARKET = {"observed_at": _RECEIVED, "symbol": _SYMBOL, "currency": "currency ccy", "exchange": "exchange"}
_BARS = {
    "ts": f"ts time_period_start timeopen {_TIME}",
    "closed_at": "close_time closetime timeclose end_time endtime end eob",
    **{p: f"{names} price_{p} px_{p}" for p, names in _PRICES.items()},
    **{f"adjusted_{p}": f"adj_{p} adj{p} adjusted_{p} {p}_adj {p}_adjusted {p}_qfq {p}_hfq" for p in OHLC},
    **{
        f"{side}_{p}": f"{side}_{p} {side}{p} {p}_{side} {p}{side} {side}_{p[0]} {side[0]}{p[0]}"
        for side in ("bid", "ask")
        for p in OHLC
    },
    "volume": _VOLUME,
    "pre_close": "pre_close 前收盘 前收盘价",
    "dividend": "dividends dividend dividend_amount divcash ex_dividend",
    "capital_gain": "capital_gains",
    "split": "stock_splits splits split split_coefficient splitfactor split_ratio",
}
_BARS["adjusted_close"] += " adjusted"
_BARS["bid_close"] += " bid"
_BARS["ask_close"] += " ask"
_TEXTS = {
    "ts": f"{text_names.PUBLISHED} {_TIME}",
    "observed_at": _RECEIVED,
    "key": text_names.KEY,
    "url": text_names.URL,
}
EX_DATES = tuple("ex_date ex_dividend_date exdate effective_date execution_date ts".split())
"""Names that leave no doubt which of a corporate action's dates a column has."""
_NAMES = {
    "bars": _MARKET | _BARS,
    "quotes": {
        **_MARKET,
        "ts": f"transaction_time ts {_TIME}",
        "number": "number update_id id",
        "bid": "bid bid_price bidprice bid_px best_bid best_bid_price bid_px_00 ratebid",
        "ask": "ask ask_price askprice ask_px best_ask best_ask_price ask_px_00 rateask offer",
        "bid_size": "bid_size bidsize bid_sz bid_qty bid_volume bidvolume bid_amount best_bid_qty bid_sz_00",
        "ask_size": "ask_size asksize ask_sz ask_qty ask_volume askvolume ask_amount best_ask_qty ask_sz_00",
    },
    "trades": {
        **_MARKET,
        "ts": f"trade_ns trade_time transact_time ts {_TIME}",
        "number": "number trade_id tradeid id agg_trade_id",
        "price": "price px p last 成交价",
        "size": "size qty quantity amount volume vol q 成交量",
        "side": "side aggressor taker_side",
        "is_buyer_maker": "is_buyer_maker isbuyermaker buyer_maker",
    },
    "funding": {
        **_MARKET,
        "ts": f"funding_time fundingtime calc_time ts {_TIME}",
        "rate": "rate funding_rate fundingrate last_funding_rate",
    },
    "actions": {
        "ts": " ".join((*EX_DATES, _TIME)),
        "symbol": _SYMBOL,
        "action": "action action_type",
        "value": "value amount",
        "dividend": f"{_BARS['dividend']} cash_amount",
        "capital_gain": _BARS["capital_gain"],
        "split": _BARS["split"],
    },
    "series": {
        "ts": f"ts {_TIME} observation_date period",
        "observed_at": f"{_RECEIVED} known_at published_at released_at release_date realtime_start",
        "symbol": _KEY,
        "name": "name series_id",
        "value": "value",
    },
    "news": {
        **_TEXTS,
        "id": "id",
        "source": text_names.SOURCE,
        "title": text_names.TITLE,
        "text": f"text summary description {text_names.POST} {text_names.ARTICLE}",
    },
    "tweets": {
        **_TEXTS,
        "id": "id_str tweet_id status_id comment_id id",
        "author": text_names.AUTHOR,
        "text": text_names.POST,
        "followers": "followers followers_count user_followers user_followers_count",
        "retweets": text_names.REPOSTS,
        "is_retweet": "is_retweet retweeted",
    },
}
SYNONYMS = {kind: {field: tuple(names.split()) for field, names in fields.items()} for kind, fields in _NAMES.items()}
"""Known names of each column by kind, as `plain` writes them, most likely first. `ts` is the time of the event."""
REQUIRED = {
    "bars": OHLC,
    "quotes": ("bid", "ask"),
    "trades": ("price", "size"),
    "funding": ("rate",),
    "news": ("title",),
    "tweets": ("text",),
    "actions": ("action",),
    "series": (),
}
"""Columns besides a time that make a kind of row. A table is of the first kind that fits."""
CLOCK = "time_of_day"
"""Field that completes a `ts` which has only the date."""
ZONE = "timezone"
"""Field that completes a `ts` which has no zone."""
ZONES = tuple("timezone time_zone tz zone tzname tz_name utc_offset gmt_offset zeitzone 时区 時區".split())
CLOCKS = tuple("time hour minute 时间 時刻 zeit uhrzeit hora время".split())
"""Names of the columns that may have these."""
CONTENT = frozenset((*SYNONYMS["news"]["title"], *SYNONYMS["news"]["text"]))
"""Names of a column that has a title or a text."""
KNOWN = frozenset(name for fields in SYNONYMS.values() for names in fields.values() for name in names)


@lru_cache(64)
def fields_among(kind: str, columns: tuple[str, ...]) -> tuple[tuple[str, str], ...]:
    """Match a file's column names to the fields that a kind of data needs; "" if missing.

    `openPrice` matches `open_price`.
    """
    return tuple(
        (field, next((each for name in names for each in (name, name.replace("_", "")) if each in columns), ""))
        for field, names in SYNONYMS[kind].items()
    )


def affixed_prices(columns: Iterable[str]) -> dict[str, str]:
    """Find open, high, low and close columns with a common prefix or suffix, such as `MidHigh`, if only one such set
    exists.
    """
    sets: dict[str, dict[str, str]] = defaultdict(dict)
    for name in columns:
        for price in OHLC:
            if plain(name).startswith(price) or plain(name).endswith(price):
                sets[plain(name).replace(price, "", 1)][name] = price
    whole = [
        each for affix, each in sets.items() if sorted(each.values()) == sorted(OHLC) and not _DERIVED.search(affix)
    ]
    return whole[0] if len(whole) == 1 else {}


@lru_cache(4_096)
def plain(name: str) -> str:
    """Return a name in lower case with `_` between its words, without a number before it or a unit in brackets."""
    name = "adjusted" if name.endswith(".Adjusted") else name  # R's quantmod puts the symbol first
    return re.sub(r"[\W_]+", "_", re.sub(r"^\d\. |(?<=[\w.])\s*[(（\[].*", "", name).lower()).strip("_")  # noqa: RUF001
