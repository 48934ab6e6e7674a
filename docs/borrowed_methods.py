"""Makes the reference show the methods that `AsyncClient` takes from `kvstore/client/ops/methods.py`.

The reference is made without running the source, so `get = as_future(SharedMethods.get)` would pass for an
attribute without a docstring, and be left out.
"""

from __future__ import annotations

from typing import Any

import griffe

RESULTS = {
    "as_future": "Future[{}]",
    "as_coroutine": "Coroutine[Any, Any, {}]",
    "as_async_iterator": "Async{}",
}


class BorrowedMethods(griffe.Extension):
    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        if pkg.name != "kvstore":
            return
        client, shared = pkg["client.aio.client.AsyncClient"], pkg["client.ops.methods.SharedMethods"]
        for name, method in shared.functions.items():
            if not name.startswith("_"):
                line = client.members[name]
                client.members[name] = griffe.Function(
                    name,
                    parent=client,
                    lineno=line.lineno,
                    parameters=griffe.Parameters(*method.parameters),
                    returns=RESULTS[line.value.function.name].format(method.returns),
                    docstring=griffe.Docstring(method.docstring.value),
                )
