"""Indexes with their fingerprints, in the form in which nodes exchange them."""

import struct


def pairs(*noted: tuple[int, int]) -> bytes:
    return b"".join(struct.pack(">QQ", *each) for each in noted)
