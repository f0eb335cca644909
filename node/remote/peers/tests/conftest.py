"""Each test runs beside a valid session, which must still answer afterwards."""

from collections.abc import AsyncIterator, Iterator

import pytest

pytest.register_assert_rewrite("node")

from device import Session  # noqa: E402
from node import Node, assert_answers, running_node  # noqa: E402


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running_node(tmp_path_factory.mktemp("node")) as node:
        yield node


@pytest.fixture(autouse=True)
async def bystander(node: Node) -> AsyncIterator[Session]:
    async with node.session() as session:
        yield session
        await assert_answers(session)
