"""Feature flags with a page to switch them: flask --app examples.feature_flags run

Of two people who switch a flag at the same time, the second one is told.
"""

from flask import Flask, abort, redirect, render_template_string, request
from werkzeug import Response

from assentd import Client, Compare, Operation

PAGE = """<title>Flags</title><table>{% for name, state, flag in flags %}
<tr><td>{{ name }}<td>{{ state }}<td>changed {{ flag.version }} times
<td><form method=post action=/switch><input type=hidden name=name value="{{ name }}">
<input type=hidden name=seen value="{{ flag.mod_revision }}">
<button name=state value="{{ 'off' if state == 'on' else 'on' }}">switch</button></form>
{% endfor %}</table>
<form method=post action=/switch><input name=name required><button name=state value=off>add</button></form>"""
app = Flask(__name__)
store = Client().under("/flags")


@app.get("/")
def page() -> str:
    flags = [(flag.key[1:].decode(), flag.value.decode(), flag) for flag in store.prefix("/").items]
    return render_template_string(PAGE, flags=flags)


@app.post("/switch")
def switch() -> Response:
    key, seen = "/" + request.form["name"], request.form.get("seen", 0, type=int)  # 0: there is none yet
    put = Operation.put(key, request.form["state"])
    if not store.txn().when(Compare.mod_revision(key, "=", seen)).then(put).commit().succeeded:
        abort(409, "somebody else changed it meanwhile")
    return redirect("/")


@app.get("/api/<name>")
def is_on(name: str) -> dict[str, bool]:
    flag = store.get("/" + name)
    return {"on": flag is not None and flag.value == b"on"}
