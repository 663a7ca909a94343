"""Locates pages in an LMDB file, for tests that damage them."""

import re
import struct

PAGE_BYTES = 4096
LEAF = 2


def pages_with(data, pattern):
    """Returns the offsets of the pages in which an item matches the pattern, including old copies
    of these pages. LMDB does not clear the free space within a page, so matches there do not
    count."""

    def is_in_item(at):
        flags, _, upper = struct.unpack_from("<HHH", data, at - at % PAGE_BYTES + 10)
        return flags == LEAF and at % PAGE_BYTES >= upper

    return sorted(
        {
            found.start() - found.start() % PAGE_BYTES
            for found in re.finditer(pattern, data)
            if is_in_item(found.start())
        }
    )
