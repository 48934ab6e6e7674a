"""`python -m tests.lab.stale_clients PLAN.json`: clients with a bug. A key is read once, and never again."""

from typing import Any

from kvstore.client import Client
from tests.lab.clients import main

if __name__ == "__main__":
    found: dict[Any, Any] = {}
    read = Client.get

    def get(client: Client, key: Any) -> Any:
        if key not in found:
            found[key] = read(client, key)
        return found[key]

    setattr(Client, "get", get)  # noqa: B010
    main()
