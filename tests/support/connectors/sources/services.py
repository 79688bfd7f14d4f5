"""One loopback server that imitates the sources of news, EDGAR and FRED, with their pages, caps and wrong clocks."""

import json
import threading
from collections.abc import Callable, Sequence
from datetime import datetime
from email.utils import format_datetime
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple, Self
from urllib.parse import parse_qsl, urlsplit

KEYS = {
    "APCA_API_KEY_ID": "alpaca-id-for-tests",
    "APCA_API_SECRET_KEY": "alpaca-secret-for-tests",
    "FINNHUB_API_KEY": "finnhub-key-for-tests",
    "FRED_API_KEY": "fred-key-for-tests",
    "EDGAR_IDENTITY": "A Tester tester@example.com",
}
COMPANIES = {"NVDA": "NVIDIA CORP", "ACME": "Acme, Inc."}
UNITS = {"PerShare": "USD/shares", "NumberOf": "shares"}
Query = dict[str, str]


class Article(NamedTuple):
    """Times are as in `2024-03-01T12:00:00Z`."""

    at: str
    title: str
    text: str = ""
    revised: str = ""
    source: str = "Yahoo"
    domain: str = "example.com"


class Report(NamedTuple):
    """A filing. `accepted` is on New York's clock, and a fact is a concept, a start or "", an end and a value."""

    accepted: str
    form: str = "10-Q"
    facts: Sequence[tuple[str, str | None, str, float]] = ()
    items: str = ""
    release: str = ""
    dated: str = ""

    @property
    def filed(self) -> str:
        return self.dated or self.accepted[:10]

    @property
    def accession(self) -> str:
        return f"{_digits(self.accepted)[:10]}-00-00{_digits(self.accepted)[10:]}"


class Reply(NamedTuple):
    body: str
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()


def _digits(time: str) -> str:
    return "".join(filter(str.isdigit, time))


class Services:
    """Serves the same articles and filings for every symbol."""

    def __init__(self) -> None:
        self.articles: list[Article] = []
        self.latest: list[Article] = []
        """Those in Yahoo's feed."""
        self.filings: list[Report] = []
        self.vintages: list[tuple[str, str, str]] = []
        """Day of publication, date and value."""
        self.requests: list[str] = []
        self.agents: set[str] = set()
        self.intercept: Callable[[str], Reply | None] = lambda _: None
        """May answer a path instead."""
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            def log_message(self, *_: Any, **__: Any) -> None:
                pass

            def do_GET(self) -> None:
                reply = answer(self.path, {name.lower(): value for name, value in self.headers.items()})
                self.send_response(reply.status)
                for name, value in (("Content-Type", "application/json"), *reply.headers):
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(reply.body.encode())

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.environment = KEYS | {"QUORUM_SOURCES_URL": f"http://127.0.0.1:{self._server.server_port}"}

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _answer(self, target: str, headers: Query) -> Reply:
        self.requests.append(target)
        self.agents.add(headers["user-agent"])
        if (reply := self.intercept(target)) is not None:
            return reply
        path = urlsplit(target).path.replace("//", "/")
        query = dict(parse_qsl(urlsplit(target).query))
        routes: dict[str, tuple[Callable[[Query], object], str]] = {
            "/data.alpaca.markets/v1beta1/news": (self._alpaca, "apca-api-secret-key"),
            "/api.finnhub.io/api/v1/company-news": (self._finnhub, "x-finnhub-token"),
            "/api.gdeltproject.org/api/v2/doc/doc": (self._gdelt, ""),
            "/feeds.finance.yahoo.com/rss/2.0/headline": (self._yahoo, ""),
            "/api.stlouisfed.org/fred/series/observations": (self._fred, "api_key"),
        }
        serve, place = routes.get(path, (lambda _: self._edgar(path), "user-agent"))
        if place and (key := (headers | query).get(place, "").partition(" Quorum/")[0]) not in KEYS.values():
            return Reply(json.dumps({"error": f"{key} is not valid"}), 403)
        body = serve(query)
        return body if isinstance(body, Reply) else Reply(json.dumps(body))

    def _between(self, first: str, last: str) -> list[tuple[Article, int]]:
        lo = _digits(first)
        hi = _digits(last)
        return sorted((x, n) for n, x in enumerate(self.articles) if lo <= _digits(x.at)[: len(hi)] <= hi)

    def _alpaca(self, query: Query) -> object:
        found = self._between(query["start"], query["end"])
        found = found if query["sort"] == "asc" else found[::-1]
        start = int(query.get("page_token", 0))
        end = start + min(50, int(query["limit"]))
        news = [
            {
                "id": n,
                "created_at": x.at,
                "updated_at": x.revised or x.at,
                "headline": x.title,
                "summary": x.text,
                "source": "benzinga",
            }
            for x, n in found[start:end]
        ]
        return {"news": news, "next_page_token": str(end) if found[end:] else None}

    def _finnhub(self, query: Query) -> object:
        return [
            {
                "id": n,
                "datetime": int(datetime.fromisoformat(x.at).timestamp()),
                "headline": x.title,
                "summary": x.text,
                "source": x.source,
            }
            for x, n in self._between(query["from"], query["to"])[::-1][:243]
        ]

    def _gdelt(self, query: Query) -> object:
        found = self._between(query["startdatetime"], query["enddatetime"])
        articles = [
            {
                "url": f"https://example.com/{n}",
                "title": x.title,
                "domain": x.domain,
                "seendate": x.at.replace("-", "").replace(":", ""),
            }
            for x, n in (found if query["sort"] == "dateasc" else found[::-1])[:250]
        ]
        return {"articles": articles} if articles else {}

    def _yahoo(self, _: Query) -> object:
        items = "".join(
            f"<item><description>{escape(x.text)}</description><link>https://{x.domain}/{_digits(x.at)}?.tsrc=rss</link>"
            f"<pubDate>{format_datetime(datetime.fromisoformat(x.at))}</pubDate><title>{escape(x.title)}</title></item>"
            for x in self.latest
        )
        return Reply(f'<?xml version="1.0"?><rss version="2.0"><channel>{items}</channel></rss>')

    def _fred(self, query: Query) -> object:
        rows = [
            {"realtime_start": max(day, query["realtime_start"]), "date": about, "value": value}
            for day, about, value in self.vintages
            if day <= query["realtime_end"]
        ]
        return {"count": len(rows), "observations": rows[int(query["offset"]) :][:2]}

    def _edgar(self, path: str) -> object:
        older = self.filings[:-2]
        recent = self.filings[-2:]
        if path == "/www.sec.gov/files/company_tickers.json":
            return {n: {"cik_str": n + 1, "ticker": x, "title": COMPANIES[x]} for n, x in enumerate(COMPANIES)}
        if path.startswith("/data.sec.gov/submissions/CIK"):
            days = sorted(x.filed for x in older)
            files = [{"name": "older.json", "filingFrom": days[0], "filingTo": days[-1]}] if days else []
            return {"filings": {"recent": _columns(recent), "files": files}}
        if path == "/data.sec.gov/submissions/older.json":
            return _columns(older)
        if path.startswith("/data.sec.gov/api/xbrl/companyfacts/CIK"):
            return {"facts": {"us-gaap": self._concepts()}}
        for x in self.filings:
            if f"/{_digits(x.accession)}/" in path:
                exhibit = "&lt;TYPE&gt;EX-99.1\n&lt;SEQUENCE&gt;2\n&lt;FILENAME&gt;release.htm" if x.release else ""
                header = f"<ACCEPTANCE-DATETIME>{_digits(x.accepted)}\n{exhibit}"
                return Reply(header if path.endswith("-index-headers.html") else f"<TYPE>EX-99.1<TEXT>{x.release}")
        return Reply("Not found", 404)

    def _concepts(self) -> object:
        concepts: dict[str, Any] = {}
        for x in self.filings:
            for concept, start, end, value in x.facts:
                fact = {"end": end, "val": value, "accn": x.accession, "form": x.form, "filed": x.filed}
                unit = next((unit for word, unit in UNITS.items() if word in concept), "USD")
                facts = concepts.setdefault(concept, {"units": {unit: []}})["units"][unit]
                facts.append({**fact, "start": start} if start else fact)
        return concepts


def _columns(filings: list[Report]) -> object:
    return {
        "accessionNumber": [x.accession for x in filings],
        "filingDate": [x.filed for x in filings],
        "acceptanceDateTime": [f"{x.accepted}.000Z" for x in filings],
        "form": [x.form for x in filings],
        "items": [x.items for x in filings],
    }
