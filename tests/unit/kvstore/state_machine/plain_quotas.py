"""What quotas ought to refuse, from all records of a store by key. Shares no code with the product.

A change gives a key a value and a lease, or deletes it for None. The rules hold from cluster version 4 on.
"""

LOCK_VALUE_BYTES = 256


def is_in_tree(key, path):
    return key == path or key.startswith(path + b"/")


def has_room(quotas, records, changes, *, is_transaction=True, may_claim=True):
    """`quotas` has the most bytes and keys by path. A plain put may also replace a claim."""
    before = {key: (record[1], record[5]) for key, record in records.items()}
    after = {key: change for key, change in (before | changes).items() if change}
    for key, change in changes.items():
        if may_claim and change and not (is_transaction and key in before):
            others = [each for each in after.keys() & before.keys() - {key} if before[each][1] == change[1]]
            if _looks_like_claim(key, *change) and not others:
                del after[key]
                break
    for path, (most_bytes, most_keys) in quotas.items():
        old_keys, old_values, old_bytes = _usage(before, path)
        keys, values, size = _usage(after, path)
        is_over = size > max(old_bytes, most_bytes or size) or keys > max(old_keys, most_keys or keys)
        if is_over and (keys > old_keys or values > old_values):
            return False
    return True


def _looks_like_claim(key, value, lease):
    is_of_lock = key.endswith((b"/%x" % lease, b"/%d" % lease))
    return lease and len(value) <= LOCK_VALUE_BYTES * is_of_lock


def _usage(contents, path):
    """Returns the number of keys, the bytes of their values, and all their bytes."""
    sizes = [(len(key), len(value)) for key, (value, _) in contents.items() if is_in_tree(key, path)]
    return len(sizes), sum(value for _, value in sizes), sum(map(sum, sizes))
