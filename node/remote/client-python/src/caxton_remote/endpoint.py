"""The local endpoint, at which libraries reach the cluster's models and tools."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Endpoint:
    """Valid until its agent is closed. Requests count for the message that this agent handles."""

    url: str
    key: str = field(repr=False)

    @property
    def mcp_url(self) -> str:
        """The tools, by MCP over Streamable HTTP. Its client needs `headers`."""
        return f"{self.url}/mcp"

    @property
    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.key}"}

    def variables(self, current: Mapping[str, str]) -> dict[str, str]:
        """The environment variables that libraries read. They also keep requests away from a proxy."""
        direct = current.get("no_proxy") or current.get("NO_PROXY")
        direct = direct if direct == "*" else ",".join(filter(None, [direct, "127.0.0.1"]))
        return {
            "OPENAI_BASE_URL": f"{self.url}/v1",
            "OPENAI_API_BASE": f"{self.url}/v1",
            "OPENAI_API_KEY": self.key,
            "ANTHROPIC_BASE_URL": self.url,
            "ANTHROPIC_API_KEY": self.key,
            "no_proxy": direct,
            "NO_PROXY": direct,
        }
