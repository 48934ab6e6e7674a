"""A secret that is to be purged, and the files in which it is still found."""

SECRET = b"PASTED-PASSWORD"


def files_with_secret(cluster):
    files = [file for name in cluster.names for file in cluster.data_directory(name).rglob("*")]
    found = []
    for file in files:
        try:
            found += [file] if SECRET in file.read_bytes() else []
        except IsADirectoryError, FileNotFoundError:  # a spare may have become a segment
            continue
    return found
