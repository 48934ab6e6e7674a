"""Counts with the example for plain ZeroMQ."""

import itertools
import os
import time

import plain_zeromq as plain


def count(numbers):
    for number in numbers:
        with plain.lock("/lock") as (key, token):
            plain.write("put", key="/count", value=str(number), if_key=key, if_mod_revision=token)


def wait_for(key):
    while not plain.read_all(key)[0]:
        time.sleep(0.01)


plain.NODES[:] = os.environ["ASSENT_ENDPOINTS"].split(",")
changes = plain.follow("/count")
assert next(changes)["items"] == []
count(range(1, 16))
print("halfway")
wait_for("/go")
count(range(16, 25))
wait_for("/killed")
count(range(25, 31))
seen = [int(event["value"]) for event in itertools.islice(changes, 30)]
assert seen == list(range(1, 31)), seen
print("has seen all")
