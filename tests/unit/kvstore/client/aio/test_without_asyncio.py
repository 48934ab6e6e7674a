"""An AsyncClient that is mocked, or awaited by something else than asyncio."""

import asyncio
from unittest import mock

import pytest

from kvstore.client import AsyncClient
from tests.nobody import nobody


@pytest.mark.parametrize("method", ["get", "delete_tree"])
@pytest.mark.parametrize("make", [mock.create_autospec, mock.MagicMock])
def test_a_mock_may_return_a_future_as_the_client_does(make, method):
    async def use():
        mocked = getattr(make(AsyncClient), method)
        mocked.return_value = asyncio.Future()
        mocked.return_value.set_result("result")
        return await mocked("/a")

    assert asyncio.run(use()) == "result"


def test_a_coroutine_of_another_library_is_told_of_asyncio():
    with nobody() as address:
        client = AsyncClient(address)
        for coroutine in client.delete_tree("/a"), client.atomically(mock.AsyncMock()):
            with pytest.raises(RuntimeError, match="only with asyncio"):
                coroutine.send(None)  # as trio does
        asyncio.run(client.close())
