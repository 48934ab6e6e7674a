"""Encodes and decodes HTTP/2 header blocks (HPACK, RFC 7541). Knows nothing of what a field means.

The tables come from the `hpack` package. Decoding is implemented here, because for most calls it takes longer
than all the other HTTP/2 work of a server. This decoder needs a tenth of the package's time.
"""

import functools
from collections.abc import Mapping

from hpack import Encoder, HPACKError
from hpack.huffman_table import HUFFMAN_COMPLETE, HUFFMAN_EMIT_SYMBOL, HUFFMAN_FAIL, HUFFMAN_TABLE
from hpack.table import HeaderTable

from kvstore.etcd.http2.frames import ConnectionFault, ErrorCode
from kvstore.etcd.http2.rules import FIELD_BYTES, Field, Headers

TABLE_BYTES = 4096
MAX_KNOWN = 64  # blocks of one connection
MAX_KNOWN_BYTES = 1024  # in each
# Tells the peer that no block will refer to an earlier one (§6.3): a dynamic table of 0 bytes.
NO_TABLE = b"\x20"

# By their indexes, which begin with 1.
_STATIC: list[Field] = [
    ("", ""),
    *((name.decode(), value.decode()) for name, value in HeaderTable.STATIC_TABLE),
]
_FIRST_DYNAMIC = len(_STATIC)


@functools.lru_cache(maxsize=256)
def encode_headers(headers: Headers) -> bytes:
    """Encodes headers as a block that does not depend on earlier blocks, and on which no later one depends.

    The first block of a connection has to begin with NO_TABLE.
    """
    encoder = Encoder()
    encoder.header_table_size = 0
    return encoder.encode(headers, huffman=False)[len(NO_TABLE) :]


# The headers of a request, and its content-length, if it has one.
KnownRequest = tuple[Mapping[str, str], int | None]


class BlockReader:
    """Decodes all header blocks of one connection in order, whatever happens to their streams."""

    def __init__(self) -> None:
        self._table: list[Field] = []  # the dynamic table, its newest entry last
        self._table_bytes = 0
        self._most_bytes = TABLE_BYTES
        # Decoded requests by their block; valid while the dynamic table is unchanged.
        self._known: dict[bytes, KnownRequest] = {}
        self._is_repeatable = False  # the last block left the table as it was

    def known(self, block: bytes) -> KnownRequest | None:
        """Returns what remember() was given for this block. Most requests are alike, so few need reading."""
        return self._known.get(block)

    def remember(self, block: bytes, request: KnownRequest) -> None:
        """Caches the request that the last block decoded to."""
        if self._is_repeatable and len(block) <= MAX_KNOWN_BYTES:
            if len(self._known) >= MAX_KNOWN:
                self._known.clear()
            self._known[block] = request

    def read(self, block: bytes) -> list[Field]:
        """Returns the fields in order. A bad block ends the connection: no later block could be decoded."""
        try:
            return self._read(block)
        except IndexError, HPACKError:
            raise ConnectionFault(ErrorCode.COMPRESSION_ERROR, "header block not understood") from None

    def _read(self, block: bytes) -> list[Field]:
        fields: list[Field] = []
        table = self._table
        self._is_repeatable = True
        position, end = 0, len(block)
        while position < end:
            first = block[position]
            if first > 0x80:  # a field of the tables (§6.1)
                index, position = first & 0x7F, position + 1
                if index == 0x7F:
                    index, position = _integer(block, position - 1, 0x7F)
                fields.append(_STATIC[index] if index < _FIRST_DYNAMIC else table[_FIRST_DYNAMIC - 1 - index])
            elif first == 0x80:
                raise HPACKError
            elif first >= 0x40:  # a new entry of the dynamic table (§6.2.1)
                field, position = self._literal(block, position, 0x3F)
                fields.append(field)
                self._add(field)
            elif first >= 0x20:  # another size of the dynamic table (§6.3), before all fields (§4.2)
                self._on_change()
                self._most_bytes, position = _integer(block, position, 0x1F)
                if self._most_bytes > TABLE_BYTES or fields:
                    raise HPACKError
                self._evict()
            else:  # a field of this block alone (§6.2.2, §6.2.3)
                field, position = self._literal(block, position, 0x0F)
                fields.append(field)
        return fields

    def _literal(self, block: bytes, position: int, mask: int) -> tuple[Field, int]:
        index, position = _integer(block, position, mask)
        if not index:
            name, position = _string(block, position)
        elif index < _FIRST_DYNAMIC:
            name = _STATIC[index][0]
        else:
            name = self._table[_FIRST_DYNAMIC - 1 - index][0]
        value, position = _string(block, position)
        return (name, value), position

    def _on_change(self) -> None:
        self._is_repeatable = False
        if self._known:
            self._known.clear()

    def _add(self, field: Field) -> None:
        self._on_change()
        self._table.append(field)
        self._table_bytes += len(field[0]) + len(field[1]) + FIELD_BYTES
        if self._table_bytes > self._most_bytes:
            self._evict()

    def _evict(self) -> None:
        """Removes the oldest entries; all of them, if the newest alone is too large (§4.4)."""
        count = 0
        while self._table_bytes > self._most_bytes:
            name, value = self._table[count]
            self._table_bytes -= len(name) + len(value) + FIELD_BYTES
            count += 1
        del self._table[:count]


def _integer(block: bytes, position: int, mask: int) -> tuple[int, int]:
    """Decodes an integer that begins in the low bits of a byte (§5.1). Returns it and its end position."""
    number = block[position] & mask
    position += 1
    if number < mask:
        return number, position
    for shift in range(0, 28, 7):
        byte = block[position]
        position += 1
        number += (byte & 0x7F) << shift
        if byte < 0x80:
            return number, position
    raise HPACKError  # no number of a header block is this large


def _string(block: bytes, position: int) -> tuple[str, int]:
    first = block[position]
    size, start = first & 0x7F, position + 1
    if size == 0x7F:
        size, start = _integer(block, position, 0x7F)
    end = start + size
    if end > len(block):
        raise HPACKError
    return (_unpacked(block[start:end]) if first >= 0x80 else block[start:end].decode("latin-1")), end


class _HuffmanSteps(dict[int, tuple[int, str, int]]):
    """The decoding step for a byte of Huffman-coded text, by the previous state (upper bits) and the byte.

    Steps are computed on demand: at most 65 536, shared by all connections.
    """

    def __missing__(self, key: int) -> tuple[int, str, int]:
        state, text, flags = key >> 8, "", 0
        for nibble in (key >> 4 & 15, key & 15):
            state, flags, symbol = HUFFMAN_TABLE[state * 16 + nibble]
            if flags & HUFFMAN_FAIL:
                raise HPACKError
            if flags & HUFFMAN_EMIT_SYMBOL:
                text += chr(symbol)
        step = self[key] = (state << 8, text, flags & HUFFMAN_COMPLETE)
        return step


_steps = _HuffmanSteps()


def _unpacked(packed: bytes) -> str:
    """Decodes Huffman-coded text (§5.2)."""
    state, pieces, is_complete = 0, [], 1
    for byte in packed:
        state, piece, is_complete = _steps[state | byte]
        pieces.append(piece)
    if not is_complete:
        raise HPACKError
    return "".join(pieces)
