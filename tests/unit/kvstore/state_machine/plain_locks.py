"""What the read TURN ought to answer, from all records of a store. Shares no code with the product."""

WAITING, HELD, GONE = range(3)
PLAIN, READER, WRITER = range(3)
FOLDERS = b"/", b"/read/", b"/write/"


def key_in(name, folder, lease):
    return name + FOLDERS[folder] + b"%x" % lease


def contenders(records, name):
    """Yields the folder, lease and token of each. The lease may also be written in decimal digits."""
    for key, _, token, _, _, lease in records:
        for folder, middle in enumerate(FOLDERS):
            if lease and key in (key_in(name, folder, lease), name + middle + b"%d" % lease):
                yield folder, lease, token


def are_rivals(folder, other):
    return (folder, other) != (READER, READER)


def state_of(records, name, folder, lease, token):
    place = key_in(name, folder, lease), token, lease
    if not lease or not any((each[0], each[2], each[5]) == place for each in records):
        return GONE
    older = (other for other, _, created in contenders(records, name) if created < token)
    return WAITING if any(are_rivals(folder, other) for other in older) else HELD
