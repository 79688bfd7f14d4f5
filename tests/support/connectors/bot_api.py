"""A local stand-in for Telegram's Bot API (https://core.telegram.org/bots/api), and the phones that write to it."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from typing import Any
from urllib.parse import parse_qsl

import pytest

from quorum.connectors.alerts.routes import TELEGRAM_ENV
from quorum.connectors.alerts.telegram_bot import API_ENV
from tests.support.connectors.receivers import running
from tests.support.patience import wait_for

TOKEN = "4242:AAH-s3cret_token"
ANN = 1001
BOB = 1002
EVE = 666
GROUP = -100_500
Json = dict[str, Any]


def user_of(id: int) -> Json:
    return {"id": id, "is_bot": False, "first_name": "Ann", "username": "ann"}


class _Handler(BaseHTTPRequestHandler):
    server: BotApi

    def do_POST(self) -> None:
        fields = dict(parse_qsl(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()))
        _, bot, method = self.path.lower().split("/")
        status = self.server.statuses.get(method, 200) if bot == f"bot{TOKEN.lower()}" else 401
        if status == 200:
            body = {"ok": True, "result": self.server.answer(method, fields)}
        else:  # it quotes the token, as a proxy's error page would
            body = {"ok": False, "error_code": status, "description": f"cannot POST {self.path}"}
            body |= {"description": f"Conflict: {self.server.conflict}"} if status == 409 else {}
            body |= {"parameters": {"retry_after": 7}} if status == 429 else {}
        with suppress(ConnectionError):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    def do_CONNECT(self) -> None:
        self.server.tunnels.append(self.path)
        self.send_error(502)

    def log_message(self, *_: Any) -> None:
        pass


class BotApi(ThreadingHTTPServer):
    """Keeps an update until a poll's offset has passed it. A method in `statuses` fails with that status."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.updates: list[Json] = []
        self.sent: list[Json] = []
        self.statuses: dict[str, int] = {}
        self.conflict = "terminated by other getUpdates request"
        self.tunnels: list[str] = []
        self._ids = count(1)
        self._changed = threading.Condition()

    def answer(self, method: str, fields: dict[str, str]) -> Any:
        if method == "getme":
            return {"id": 4242, "is_bot": True, "first_name": "Quorum", "username": "MyQuorumBot"}
        if method == "sendmessage":
            assert "parse_mode" not in fields
            markup = {"reply_markup": json.loads(fields["reply_markup"])} if "reply_markup" in fields else {}
            message = self.message(fields["text"], 4242, int(fields["chat_id"]), **markup)
            self.sent.append(message)
            return message
        if method == "getupdates":
            with self._changed:
                self.updates = [each for each in self.updates if each["update_id"] >= int(fields["offset"])]
                self._changed.wait_for(lambda: self.updates, 0.05)
                return self.updates[: int(fields["limit"])]
        return True

    def message(self, text: str, user: int = ANN, chat: int = 0, **fields: Any) -> Json:
        place = {"id": chat or user, "type": "supergroup" if chat < 0 else "private"}
        usual = {"message_id": next(self._ids), "date": int(time.time()), "from": user_of(user), "chat": place}
        return usual | {"text": text} | fields

    def push(self, **update: Any) -> Json:
        with self._changed:
            self.updates.append({"update_id": next(self._ids), **update})
            self._changed.notify_all()
        return update

    def write(self, text: str, user: int = ANN, chat: int = 0, **fields: Any) -> Json:
        return self.push(message=self.message(text, user, chat, **fields))

    def press(self, message: Json, label: str, user: int = ANN) -> Json:
        (data,) = (x["callback_data"] for x in message["reply_markup"]["inline_keyboard"][0] if x["text"] == label)
        assert len(data.encode()) <= 64
        query = {"id": str(next(self._ids)), "from": user_of(user), "chat_instance": "1", "data": data}
        return self.push(callback_query=query | {"message": message})

    def containing(self, words: str) -> list[Json]:
        return [each for each in list(self.sent) if words in each["text"]]

    def expect(self, words: str, number: int = 1) -> Json:
        """Wait until the bot has sent this many messages with these words, and return the last."""
        wait_for(lambda: len(self.containing(words)) >= number)
        return self.containing(words)[number - 1]


@contextmanager
def bot_api() -> Iterator[BotApi]:
    """Run the stand-in, and make it the Telegram of this process and its children."""
    with running(BotApi()) as api, pytest.MonkeyPatch.context() as patch:
        patch.setenv(TELEGRAM_ENV, TOKEN)
        patch.setenv(API_ENV, api.url)
        yield api
