"""A web application whose settings follow the store: gunicorn -w 2 examples.live_settings:app

To change one while it runs: assent put /web/config/colour green
It also starts while the store cannot be reached, and has its settings as soon as it can.
"""

import os

from flask import Flask

from assentd import Cache, Client

app = Flask(__name__)
settings = Cache(Client(), "/web/config").start(may_be_empty=True)


@app.get("/")
def show() -> dict[str, object]:
    return {"pid": os.getpid()} | {name.decode(): value.decode() for name, value in settings.items()}
