"""Fails unless the signature of a Mach-O file fits all of its pages. The layouts are those of mach-o/loader.h and kern/cs_blobs.h."""

import hashlib
import pathlib
import struct
import sys

LC_CODE_SIGNATURE = 0x1D
CODE_DIRECTORY = 0xFADE0C02

file = pathlib.Path(sys.argv[1]).read_bytes()
commands, at = {}, 32
for _ in range(struct.unpack_from("<I", file, 16)[0]):
    kind, size, first = struct.unpack_from("<III", file, at)
    commands[kind] = first
    at += size

signature = commands[LC_CODE_SIGNATURE]
directory = signature + struct.unpack_from(">I", file, signature + 16)[0]
magic, hashes, pages, signed, page_bits = struct.unpack_from(">I12xI8xII3xB", file, directory)
assert (magic, signed) == (CODE_DIRECTORY, signature), "The signature does not cover the file."
page = 1 << page_bits
found = b"".join(hashlib.sha256(file[at : min(at + page, signed)]).digest() for at in range(0, signed, page))
assert found == file[directory + hashes :][: 32 * pages], "The file was changed after it was signed."
