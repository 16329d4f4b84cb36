"""Inspection of glibc's allocator in another process."""

import re
from pathlib import Path


def count_thread_arenas(pid: int) -> int:
    """Count glibc's additional heaps. Each reserves the rest of an aligned block of 64 MiB."""
    maps = Path(f"/proc/{pid}/maps").read_text()
    reserved = re.findall(r"^(\w+)-(\w+) ---p 0+ 00:00 0 *$", maps, re.MULTILINE)
    ranges = [(int(start, 16), int(end, 16)) for start, end in reserved]
    return sum(end % 2**26 == 0 and end - start > 2**25 for start, end in ranges)
