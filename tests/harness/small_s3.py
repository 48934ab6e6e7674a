"""As much of S3 as Assent uses, on loopback and in memory. Its listings come in small pages, out of order."""

import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

BUCKET = "backups"
PAGE = 2


def environment(url):
    """Points AWS's libraries at this server alone: no file of the user, and no metadata service."""
    return {
        "AWS_ENDPOINT_URL": url,
        "AWS_ENDPOINT_URL_S3": url,
        "AWS_ACCESS_KEY_ID": "tester",
        "AWS_SECRET_ACCESS_KEY": "no secret",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": "/dev/null",
        "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
        "NO_PROXY": "127.0.0.1",
    }


def of_strangers(verb, key, signed):
    return None if "Credential=tester/" in signed else (403, "InvalidAccessKeyId")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # a writer waits for "100 Continue"
    disable_nagle_algorithm = True  # or each body waits 40 ms for the acknowledgement of its headers

    def handle_any(self):
        url = urlsplit(self.path)
        bucket, _, key = unquote(url.path[1:]).partition("/")
        body, objects = self.rfile.read(int(self.headers.get("Content-Length", 0))), self.server.objects
        query, signed = dict(parse_qsl(url.query)), self.headers.get("Authorization", "")
        if refusal := self.server.refusal(self.command, key or query.get("prefix", ""), signed):
            self.refuse(*refusal)
        elif bucket != BUCKET:
            self.refuse(404, "NoSuchBucket")
        elif not key:
            self.answer(200, self.listing(query).encode())
        elif self.command == "PUT":
            objects[key] = body
            self.answer(200)
        elif self.command == "DELETE":
            objects.pop(key, None)
            self.answer(204)
        elif key in objects and (span := self.headers.get("Range")):
            first, last = map(int, span.removeprefix("bytes=").split("-"))
            self.answer(206, objects[key][first : last + 1])
        elif key in objects:
            self.answer(200, objects[key])
        elif self.server.version and any(name.startswith(f"{key}/") for name in list(objects)):
            self.answer(200)  # as versioned SeaweedFS does for a path
        else:
            self.refuse(404, "NoSuchKey")

    do_GET = do_HEAD = do_PUT = do_DELETE = handle_any  # noqa: N815

    def listing(self, query):
        prefix, after, objects = (
            query.get("prefix", ""),
            query.get("continuation-token"),
            dict(self.server.objects),
        )
        keys = [key for key in objects if key.startswith(prefix) and "/" not in key[len(prefix) :]]
        keys = sorted((key for key in keys if after is None or key < after), reverse=True)
        items = [
            f"<Contents><Key>{escape(key)}</Key><Size>{len(objects[key])}</Size></Contents>"
            for key in keys[:PAGE]
        ]
        items.append(
            f"<KeyCount>{len(items)}</KeyCount><IsTruncated>{str(len(keys) > PAGE).lower()}</IsTruncated>"
        )
        below = [key.removeprefix(prefix) for key in objects if key.startswith(prefix) and after is None]
        for folder in {key.partition("/")[0] for key in below if "/" in key}:
            items.append(f"<CommonPrefixes><Prefix>{escape(prefix + folder)}/</Prefix></CommonPrefixes>")
        if len(keys) > PAGE:
            items.append(f"<NextContinuationToken>{escape(keys[PAGE - 1])}</NextContinuationToken>")
        return f"<ListBucketResult>{''.join(items)}</ListBucketResult>"

    def refuse(self, status, code):
        self.answer(status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode())

    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"0"')
        if self.server.version:
            self.send_header("x-amz-version-id", self.server.version)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, request, client_address):
        if not isinstance(sys.exception(), ConnectionError):  # clients end without a word
            super().handle_error(request, client_address)


@contextmanager
def small_s3(refusal=of_strangers, objects=None, version=""):
    """Yields the variables that lead to the server, and its objects. `refusal` may give an error."""
    with Server(("127.0.0.1", 0), Handler) as server:
        server.objects, server.refusal = {} if objects is None else objects, refusal
        server.version = version  # of every object; empty without versioning
        thread = threading.Thread(target=server.serve_forever, args=[0.05])
        thread.start()
        try:
            yield environment(f"http://127.0.0.1:{server.server_port}"), server.objects
        finally:
            server.shutdown()
            thread.join()
