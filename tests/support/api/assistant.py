"""The MCP SDK's own client, for tests without an event loop."""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Any

from anyio.from_thread import BlockingPortal, start_blocking_portal
from mcp import Client
from mcp.types import TextContent

from quorum.api.mcp.hosting import MAIN, Kind, Login, open_server


@dataclass
class Assistant:
    portal: BlockingPortal
    client: Client
    seen: str = ""
    """Everything that its tools have returned."""

    def tools(self) -> list[str]:
        return [tool.name for tool in self.portal.call(self.client.list_tools).tools]

    def call(self, tool: str, /, **arguments: Any) -> Any:
        return json.loads(self._text(tool, arguments, is_error=False))

    def error(self, tool: str, /, **arguments: Any) -> str:
        return self._text(tool, arguments, is_error=True)

    def _text(self, tool: str, arguments: dict[str, Any], *, is_error: bool) -> str:
        result = self.portal.call(self.client.call_tool, tool, arguments)
        assert result.is_error == is_error, result
        assert isinstance(result.content[0], TextContent)
        self.seen += str(result)
        return result.content[0].text


@contextmanager
def connected(client: AbstractAsyncContextManager[Client]) -> Iterator[Assistant]:
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(client) as entered:
        yield Assistant(portal, entered)


@asynccontextmanager
async def in_process(kind: Kind, login: Login, *, trading: bool = False, **others: Login) -> AsyncIterator[Client]:
    async with open_server(kind, {MAIN: login, **others}, trading=trading) as server, Client(server) as client:
        yield client
