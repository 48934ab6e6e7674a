"""The download of a value, byte for byte.

A value may be a page with scripts, and is anybody's text. So it is always an attachment of no known type.
"""

from urllib.parse import quote

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from kvstore.client import AsyncClient
from kvstore.client.ops.kv import one_key
from kvstore.http.ui.answers import FAILURES, Refusal, failure
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.read_routes import FROM_LEADER, Question


def download_routes(client: AsyncClient) -> list[Route]:
    async def respond(request: Request) -> Response:
        try:
            return await _download(client, Question(request.scope["query_string"]))
        except FAILURES as error:
            return failure(error)

    return [Route("/api/keys/download", respond, methods=["GET"])]


async def _download(client: AsyncClient, asked: Question) -> Response:
    """Only a leader answers, because a file could not say that it may be stale."""
    key, reader = asked.key("key"), PastReader(client, FROM_LEADER)
    revision = asked.number("revision") or await reader.revision(asked.key("at"), key, "key")
    page = await reader.range(one_key(key), revision=revision)
    if not page.items or not page.items[0].create_revision:
        raise Refusal(404, "gone", "this value was purged" if page.items else "the key does not exist")
    headers = {"content-disposition": f"attachment; filename*=UTF-8''{quote(_file_name(key), safe='')}"}
    return Response(page.items[0].value, headers=headers, media_type="application/octet-stream")


def _file_name(key: bytes) -> str:
    """The last name of the key, without characters that could disguise its ending."""
    name = key.rpartition(b"/")[2].decode(errors="replace")[-100:]
    return "".join(each if each.isprintable() else "_" for each in name) or "value"
