"""Files of news and posts import without options, and no text is known before it was published."""

import json
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from quorum.connectors.external_data import utc
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import imported, rows, text_file

STORY = "Acme wins a large order"
OTHER = "Bolt loses its oldest customer"
NOON = "2020-07-17T12:00:00Z"
NOON_S = 1_594_987_200
TWEET_ID = (NOON_S * 1_000 - 1_288_834_974_657) << 22


def stored(folder: Path, content: str | bytes, name: str = "f.csv", **options: Any) -> list[dict[str, Any]]:
    (report,) = imported(text_file(folder / name, content), ImportSettings(**options))
    return [
        {"title": row["text"], "source": row.get("author"), "at": utc(row["observed_at"])} | row
        for row in rows(folder / "archive", report.kind)
    ]


def notes(folder: Path, content: str) -> str:
    (report,) = imported(text_file(folder / "f.csv", content), ImportSettings(), dry=True)
    return "\n".join(report.notes)


@pytest.mark.parametrize(
    "written",
    [
        " 8:00  AM ET Fri, 17 July 2020",
        "Fri Jul 17 12:00:00 +0000 2020",
        "Fri, 17 Jul 2020 21:00:00 +0900",
        "July 17th, 2020 at 5:00 a.m. PDT",
        "Jul 17, 2020 · 12:00 PM UTC",
        "July 17, 2020 05:30 PM IST",
        "17 de julio de 2020, 07:00 (GMT-5)",
        "17.07.2020 14:00 MESZ",
        "2020.07.17. 오후 9:00 KST",
        "2020年7月17日 21時00分 JST",
        "2020-07-17 08:00:00-04:00",
        "20200717T120000Z",
        "20200717080000",
        "Jul-17-20 08:00AM",
        "7/17/2020 8:00",
        f"{NOON_S}.0",
    ],
)
def test_a_time_is_read_as_sites_write_it(tmp_path: Path, written: str) -> None:
    assert [row["at"] for row in stored(tmp_path, f'Headlines,Time\n,\n{STORY},"{written}"\n')] == [NOON]


@pytest.mark.parametrize(
    ("written", "known"),
    [
        ("17-Jul-20", "2020-07-18T04:00:00Z"),
        ("2020-07-17 00:00:00", "2020-07-18T04:00:00Z"),
        ("2020-07-17 00:00:00 UTC", "2020-07-18T04:00:00Z"),
        ("2020-07-17T00:00:00+09:00", "2020-07-17T15:00:00Z"),
        ("17 Jul 2020 07:00:00 GMT", "2020-07-18T07:00:00Z"),
        ("2020-07-17 07:00:00", "2020-07-18T07:00:00Z"),
        ("2020-11-01 01:30", "2020-11-01T06:30:00Z"),
    ],
)
def test_a_date_or_a_repeated_hour_is_read_as_its_latest_moment(tmp_path: Path, written: str, known: str) -> None:
    found = stored(tmp_path, f"date,title\n{NOON},One\n{written},Two\n{written},Three\n")
    assert [row["at"] for row in found] == [NOON, known, known]


@pytest.mark.parametrize(
    "content",
    [
        f"date,time,timezone,username,tweet\n2020-07-17,05:00:00,-0700,wire,{STORY} $acme\n",
        f"id,date,user,text\n{TWEET_ID},2020-07-17 02:00:00,wire,{STORY} $ACME\n",
        f"link,tweet\nhttps://x.com/wire/status/{TWEET_ID},b'{STORY} $ACME'\n",
        f"user_name,user_created,when,text,source\nwire,2021-01-01,{NOON},{STORY} $ACME,Phone\n",
        f"date,published,title,source,stock\n2020-07-17,{NOON},{STORY},\"{{'id': None, 'name': 'wire'}}\",$ACME\n",
        f"{NOON}\tACME\t{STORY}\thttps://wire/1\n" * 2,
        f"aika;otsikko;osoite;ticker\n{NOON};{STORY}, at last;https://www.wire/1;NYSE:ACME\n",
        f"date,news,open,high,low,close,ticker,source\n{NOON},{STORY},1,1,1,1,acme,wire\n",
        [{"datetime": NOON_S, "headline": STORY, "related": "ACME", "source": "wire", "x": float("nan")}],
        {"results": [{"published_utc": NOON, "title": STORY, "tickers": ["ACME"], "publisher": {"name": "wire"}}]},
        {
            "feed": [
                {"time_published": NOON, "title": STORY, "source": "wire", "ticker_sentiment": [{"ticker": "ACME"}]}
            ]
        },
        {"data": {"children": [{"data": {"created_utc": NOON_S, "title": f"{STORY} $ACME", "author": "wire"}}]}},
        [{"date": NOON, "rawContent": f"{STORY} $ACME", "user": {"username": "wire", "description": OTHER}}],
        [
            {
                "ticker": "ACME",
                "news": [{"content": {"pubDate": NOON, "title": STORY, "provider": {"displayName": "wire"}}}],
            }
        ],
        {"ACME": [{"date": NOON, "title": STORY, "site": "wire"}]},
        {"date": {"0": NOON_S * 1_000}, "title": {"0": STORY}, "source": {"0": "wire"}, "symbol": {"0": "ACME"}},
    ],
    ids=lambda content: str(content)[:30],
)
def test_time_text_source_and_symbol_are_found(tmp_path: Path, content: object) -> None:
    (row,) = stored(tmp_path, content if isinstance(content, str) else json.dumps(content))
    assert (row["at"], row["title"][: len(STORY)], row["source"], row["key"]) == (NOON, STORY, "wire", "ACME")


@pytest.mark.parametrize(
    "content",
    [
        f"date,title\nJul-17-20 08:00AM,{OTHER}\n06:30AM,{STORY}\n",
        f"Date,Top1,Top2\n2020-07-17,{STORY},{OTHER}\n",
        f'date\ttitle\n{NOON}\t"{STORY}\n{NOON}\t{OTHER}"\n',
        f"id,date,text\n1.2E+18,{NOON},{STORY}\nid,date,text\n1.2E+18,{NOON},{OTHER}\n",
        json.dumps({"A": [{"date": NOON, "title": STORY}], "B": [{"date": NOON, "title": OTHER}]}),
    ],
    ids=["finviz", "ranked", "stray quotes", "rounded ids", "groups"],
)
def test_no_text_is_lost(tmp_path: Path, content: str) -> None:
    assert sorted(row["title"].strip('"') for row in stored(tmp_path, content)) == [STORY, OTHER]


@pytest.mark.parametrize(
    ("encoding", "title"),
    [
        ("utf-16", "Müller hebt die Prognose an"),
        ("cp1252", "Acme says “no” to a bid of £5bn"),
        ("cp1252", "A produção de veículos não cresceu em março e as ações caíram"),
        ("cp1250", "Spółka ogłosiła wyniki za trzeci kwartał"),
        ("gbk", "公司发布年度报告 净利润同比增长百分之二十 市场对这个结果的反应不大"),
        ("big5", "公司發布年度報告 淨利潤同比增長百分之二十 市場對這個結果的反應不大"),
        ("shift_jis", "自動車メーカーの決算は予想を上回り、株価は大きく上昇した"),
        ("euc_kr", "반도체 회사의 실적이 예상을 웃돌아 주가가 크게 올랐다"),
        ("cp1251", "Прибыль компании выросла после публикации годового отчета"),
    ],
)
def test_an_encoding_is_recognized(tmp_path: Path, encoding: str, title: str) -> None:
    assert stored(tmp_path, f"date,title\n{NOON},{title}\n".encode(encoding))[0]["title"] == title


def test_options_correct_the_encoding_and_the_time(tmp_path: Path) -> None:
    content = "date,title\n17|07|2020 14,Müller\n".encode("cp850")
    (row,) = stored(tmp_path, content, encoding="cp850", time_format="%d|%m|%Y %H", tz="Europe/Berlin")
    assert (row["at"], row["title"]) == (NOON, "Müller")


def test_a_table_of_akshare_has_the_time_of_china(tmp_path: Path) -> None:
    (row,) = stored(tmp_path, "关键词,新闻标题,发布时间\n000001,公司发布年度报告,2020-07-17 20:00:00\n".encode("gbk"))
    assert (row["at"], row["key"]) == (NOON, "000001")


@pytest.mark.parametrize(
    ("name", "key"),
    [
        ("7203.T_news", "7203.T"),
        ("$AAPL", "AAPL"),
        ("BTC-USD", "BTC"),
        ("CNBC_2020", "market"),
        ("my_news", "market"),
        ("nvda_news", "NVDA"),
        ("Msft", "MSFT"),
        ("AP_news", "market"),
    ],
)
def test_the_name_of_a_file_may_tell_its_symbol(tmp_path: Path, name: str, key: str) -> None:
    assert stored(tmp_path, f"date,title\n{NOON},{STORY}\n", f"{name}.csv")[0]["key"] == key


def test_parquet_may_list_symbols(tmp_path: Path) -> None:
    table = pa.table({"date": pa.array([NOON_S], pa.timestamp("s", "UTC")), "title": [STORY], "symbols": [["A", "B"]]})
    path = tmp_path / "f.parquet"
    pq.write_table(table, path)
    found = stored(tmp_path, path.read_bytes(), path.name)
    assert [(row["at"], row["key"]) for row in found] == [(NOON, "A"), (NOON, "B")]


@pytest.mark.parametrize(
    ("name", "written", "option"),
    [
        ("date", "11.5 hours ago", "--time-format"),
        ("date", "Jul 17 10 AM", "--time-format"),
        ("date", "07-17 10:30", "--time-format"),
        ("date", "03/04/2020", "--time-format"),
        ("user_created", NOON, "--map ts="),
        ("id", str(NOON_S), "--map ts="),
    ],
)
def test_without_a_certain_time_nothing_is_written(tmp_path: Path, name: str, written: str, option: str) -> None:
    with pytest.raises(ArchiveError, match=option):
        stored(tmp_path, f"{name},title\n{written},{STORY}\n")
    assert not (tmp_path / "archive").exists()


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        ("Revenue ($B) of $ACME", "ACME"),
        ("$X billion for a plant", "market"),
        ("I keep $X in $CAD and $XXXX at home", "market"),
        ("$X rises and so does $C", "C X"),
        ("Watch $ACME $M today", "ACME M"),
    ],
)
def test_an_amount_is_not_a_cashtag(tmp_path: Path, words: str, keys: str) -> None:
    assert sorted(row["key"] for row in stored(tmp_path, f"date,title\n{NOON},{words}\n")) == keys.split()


@pytest.mark.parametrize(("name", "source"), [("author", "ann"), ("domain", "reddit.com")])
def test_a_post_is_not_credited_to_the_site_it_links_to(tmp_path: Path, name: str, source: str) -> None:
    content = f"date,title,url,{name}\n{NOON},{STORY},https://i.redd.it/1,ann\n{NOON},{OTHER},https://wire/1,ann\n"
    assert [row["source"] for row in stored(tmp_path, content)] == [source, source]


@pytest.mark.parametrize("name", ["机构", "研究机构名称", "증권사", "Broker Name", "media"])
def test_publishers_may_use_the_same_title(tmp_path: Path, name: str) -> None:
    found = stored(tmp_path, f"date,title,{name}\n{NOON},{STORY},North\n{NOON},{STORY},South\n")
    assert sorted(row["source"] for row in found) == ["North", "South"]


def test_the_article_stands_in_for_a_blank_summary(tmp_path: Path) -> None:
    article = f"&lt;p&gt;{OTHER}&lt;/p&gt;"
    found = stored(tmp_path, f"date,title,summary,content\n{NOON},One,{STORY},{article}\n{NOON},Two,,{article}\n")
    assert {row["title"]: row["text"] for row in found} == {"One": STORY, "Two": OTHER}


@pytest.mark.parametrize("header", ["time,title", "时间,标题"])
@pytest.mark.parametrize(
    ("title", "zone"),
    [
        ("公司发布年度报告", "Asia/Shanghai"),
        ("반도체 회사의 실적", "Asia/Seoul"),
        ("決算は予想を上回った", "Asia/Tokyo"),
    ],
)
def test_the_language_of_texts_does_not_tell_their_zone(tmp_path: Path, header: str, title: str, zone: str) -> None:
    content = f"{header}\n2020-07-17 12:00,{title}\n"
    with pytest.raises(MissingOptionError, match=zone):
        stored(tmp_path, content)
    assert stored(tmp_path, content, tz="UTC")[0]["at"] == NOON


def test_the_date_of_an_asian_text_ends_in_utc(tmp_path: Path) -> None:
    assert stored(tmp_path, "date,title\n2020-07-17,公司发布年度报告\n")[0]["at"] == "2020-07-18T00:00:00Z"


@pytest.mark.parametrize("name", ["Votes", "Extra"])
def test_counts_of_reactions_are_no_article(tmp_path: Path, name: str) -> None:
    lines = "".join(f"{NOON},{STORY} {n},{n} readers agree and {9 - n} readers do not\n" for n in range(3))
    assert [row["text"] for row in stored(tmp_path, f"date,title,{name}\n{lines}")] == [""] * 3


@pytest.mark.parametrize("name", ["Cuerpo", "firstSentence"])
def test_prose_beside_a_title_is_the_body_or_is_named(tmp_path: Path, name: str) -> None:
    content = f"date,title,kicker,{name},reason\n{NOON},{STORY},Only on our site,{OTHER},{OTHER} and fell later\n"
    (report,) = imported(text_file(tmp_path / "f.csv", content), ImportSettings(), dry=True)
    assert report.left_out == ["kicker", "reason"]
    assert stored(tmp_path, content)[0]["text"] == OTHER


@pytest.mark.parametrize("name", ["updateCheckUrl", "url"])
def test_the_link_is_the_address_that_varies(tmp_path: Path, name: str) -> None:
    lines = "".join(f"{NOON},{STORY} {n},https://wire/check,https://wire/{n}\n" for n in (1, 2))
    found = stored(tmp_path, f"date,title,{name},shareURL\n{lines}")
    assert {row["url"] for row in found} == {"https://wire/1", "https://wire/2"}


@pytest.mark.parametrize("words", ["来自iPhone", "来自iPhone 11 Pro", "转赞人数超过100", " " * 70 + "来自MT 7"])
def test_posts_of_weibo(tmp_path: Path, words: str) -> None:
    (row,) = stored(
        tmp_path,
        f"nickname,content,time,repost\nann,公司发布年度报告,2020年07月17日 20:00 {words},7\n",
        tz="Asia/Shanghai",
    )
    assert (row["at"], row["author"], row["retweets"]) == (NOON, "ann", 7)


def test_the_time_of_an_update_is_not_skipped_as_a_remark(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="cannot be read"):
        stored(tmp_path, f"date,title\n2020-07-17 08:00 updated 2020-07-18 09:00,{STORY}\n")


@pytest.mark.parametrize("cell", ["", "soon"])
def test_a_refusal_names_the_files_own_column_of_times(tmp_path: Path, cell: str) -> None:
    with pytest.raises(ArchiveError, match=f"pubDate.*row 2.*{cell}"):
        stored(tmp_path, json.dumps([{"pubDate": at, "title": STORY} for at in (NOON, cell)]))
