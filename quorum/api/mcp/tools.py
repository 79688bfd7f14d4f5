"""What the three servers share: how a method becomes a tool, and how its arguments and results are treated."""

import inspect
import json  # orjson cannot escape to ASCII
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import wraps
from typing import Annotated, Any

import msgspec
from mcp.server.mcpserver import Context, MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import CallToolResult, InputRequiredResult, TextContent, ToolAnnotations
from pydantic import Field

from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS

Tool = Callable[..., Awaitable[object]]
BookId = Annotated[str, Field(pattern=r"^(live|run):[A-Za-z0-9_.=~-]+$", description="Such as live:btc or run:demo.")]


class Server(MCPServer[None]):
    """An MCP server that refuses unknown arguments.

    If a tool needs arguments and is called without any, it returns their possible values, such as books and symbols.
    """

    def __init__(
        self, name: str, instructions: str, options: Tool, reading: Sequence[Tool], trading: Sequence[Tool] = ()
    ) -> None:
        """`options` returns what the arguments can be, such as books and symbols."""
        super().__init__(f"quorum-{name}", instructions=instructions, log_level=None)
        self._options = _as_tool(options)
        for method in (*reading, *trading):
            hints = ToolAnnotations(read_only_hint=method in reading)
            self.add_tool(
                _as_tool(method), description=inspect.getdoc(method), annotations=hints, structured_output=False
            )

    async def call_tool(
        self, name: str, arguments: dict[str, Any], context: Context[None, Any] | None = None
    ) -> CallToolResult | InputRequiredResult:
        schemas = {tool.name: tool.input_schema for tool in await self.list_tools()}
        if name not in schemas:
            raise ToolError(f"there is no such tool; {self.name} has {', '.join(schemas)}")
        known = schemas[name]["properties"]
        required = schemas[name].get("required")
        if unknown := arguments.keys() - known:  # the SDK would drop a misspelled limit price, and trade without it
            raise ToolError(f"{name} has no argument {min(unknown)!r}; it takes {', '.join(known) or 'none'}")
        if required and not arguments:
            result = await self._options()
            result.content.append(TextContent(text=f"These are the options. {name} needs {', '.join(required)}."))
            return result
        return await super().call_tool(name, arguments, context)


def _as_tool(method: Tool) -> Callable[..., Awaitable[CallToolResult]]:
    @wraps(method)
    async def tool(**arguments: object) -> CallToolResult:
        try:
            result = await method(**arguments)
        except QuorumError as error:
            raise ToolError(str(error)) from None
        if isinstance(result, CallToolResult):
            return result
        # ASCII only, so that no text can hide instructions in invisible characters from whoever watches the model.
        text = json.dumps(_with_dates(msgspec.to_builtins(result)), separators=(",", ":"), ensure_ascii=True)
        return CallToolResult(content=[TextContent(text=text)])

    return tool


def _with_dates(value: object, name: str = "") -> object:
    """Return JSON with its times in ISO 8601, because models miscalculate nanoseconds."""
    if isinstance(value, dict):
        return {key: _with_dates(each, key) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_with_dates(each) for each in value]
    is_time = name.endswith("_at") or name in ("at", "now", "since", "until", "place_by")
    if is_time and isinstance(value, int) and EARLIEST_NS < value < LATEST_NS:
        return datetime.fromtimestamp(value / NS_PER_S, UTC).isoformat().replace("+00:00", "Z")
    return value
