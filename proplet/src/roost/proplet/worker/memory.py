"""Linear memory with a limit that records when it is hit.

With ``Store.set_limits``, ``memory.grow`` silently returns -1, so a guest that then aborts looks
like any other failure. Instead, the engine gets its linear memories from this module (through
wasmtime's host memory creator), which records refused growth.

Each memory is one reservation of address space, of which only the part in use is accessible.
Growing is an ``mprotect`` call, so nothing ever moves. With enough address space, the engine
requests 4 GiB and a guard region. Otherwise it requests only the guard, and the memory reserves as
much as its limit allows.
"""

from __future__ import annotations

import ctypes
import mmap
import sys

from roost.proplet.worker.capi import (
    FINALIZER,
    GET_MEMORY,
    GROW_MEMORY,
    NEW_MEMORY,
    NEW_MEMORY_50,
    REQUEST_SINCE,
    LinearMemory,
    MemoryCreator,
)

assert sys.platform == "linux"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_MAP_NORESERVE = 0x4000
_MAP_FAILED = ctypes.c_void_p(-1).value
_LARGEST = 4 * 1024**3
_READ_WRITE = mmap.PROT_READ | mmap.PROT_WRITE
_HUGE_PAGE = 2 * 1024**2

_libc = ctypes.CDLL(None, use_errno=True)
_libc.mmap.restype = ctypes.c_void_p
_libc.mmap.argtypes = (
    ctypes.c_void_p,
    ctypes.c_size_t,
    ctypes.c_int,
    ctypes.c_int,
    ctypes.c_int,
    ctypes.c_long,
)
_libc.mprotect.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
_libc.munmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t)
_libc.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)


class LimitedMemory:
    """A Wasm guest's linear memories, which together use at most ``limit`` bytes.

    Attributes:
        limit: The limit in bytes.
        peak: The bytes in use. This is also the peak, because linear memory never shrinks.
        refused: The total size that the first refused growth would have reached, or 0.
        lacked: The size of an address space reservation that failed, or 0.
    """

    def __init__(self, api: Any, engine: int, limit: int) -> None:
        self.limit = limit
        self.peak = 0
        self.refused = 0
        self.lacked = 0
        self._api = api
        self._sizes: list[int] = []
        self._reservations: list[tuple[int, int]] = []
        # C holds raw pointers to these callbacks, so they must stay alive.
        self._finalizer = FINALIZER(_no_op_finalizer)
        self._new = (
            NEW_MEMORY(self._asked) if engine >= REQUEST_SINCE else NEW_MEMORY_50(self._asked_50)
        )
        self._callbacks: list[Any] = []
        new = ctypes.cast(self._new, ctypes.c_void_p)
        self.creator = MemoryCreator(None, new, self._finalizer)

    def release(self) -> None:
        """Unmap all memories and reset the counters. Their store must have been deleted."""
        for base, size in self._reservations:
            _libc.munmap(base, size)
        self._reservations, self._sizes, self._callbacks = [], [], []
        self.peak = self.refused = self.lacked = 0

    def _asked(self, _env: Any, request: Any, result: int) -> int:
        params = request[0]
        return self._new_memory(
            params.minimum, params.maximum, params.reserved, params.guard, result
        )

    def _asked_50(self, _env: Any, _type: Any, *asked: int) -> int:
        return self._new_memory(*asked)

    def _new_memory(
        self, minimum: int, maximum: int, reserved: int, guard: int, result: int
    ) -> int:
        if not self._allow(minimum):
            return self._error(b"the guest's initial memory exceeds its limit")
        capacity = max(reserved or min(self.limit, maximum, _LARGEST), minimum)
        flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _MAP_NORESERVE
        base = _libc.mmap(None, capacity + guard, 0, flags, -1, 0)
        if base in (None, _MAP_FAILED):
            self.lacked = capacity + guard
            return self._error(b"no address space for the guest's memory")
        self._reservations.append((base, capacity + guard))
        # Without huge pages, filling a large memory would cause a page fault every 4 KiB.
        _libc.madvise(base, capacity, mmap.MADV_HUGEPAGE)
        if minimum and not _make_accessible(base, base + minimum, base + capacity):
            return self._error(b"the device has no memory for the guest")
        get, grow = self._callbacks_of(len(self._sizes), base, capacity)
        self._sizes.append(minimum)
        memory = LinearMemory.from_address(result)
        memory.env = None
        memory.get_memory, memory.grow_memory = get, grow
        memory.finalizer = self._finalizer
        return 0

    def _callbacks_of(self, index: int, base: int, capacity: int) -> tuple[Any, Any]:
        def get(_env: Any, size: Any, room: Any) -> int:
            size[0] = self._sizes[index]
            room[0] = capacity
            return base

        def grow(_env: Any, size: int) -> int:
            if not self._allow(size - self._sizes[index]):
                return self._error(b"the guest's memory is at its limit")
            old_end = base + self._sizes[index]
            if size > capacity or not _make_accessible(old_end, base + size, base + capacity):
                self.refused = self.refused or self.peak
                return self._error(b"the device has no memory for the guest")
            self._sizes[index] = size
            return 0

        pair = GET_MEMORY(get), GROW_MEMORY(grow)
        self._callbacks.extend(pair)
        return pair

    def _allow(self, more: int) -> bool:
        total = sum(self._sizes) + more
        if total > self.limit:
            self.refused = self.refused or total
            return False
        self.peak = total
        return True

    def _error(self, message: bytes) -> int:
        """Create a C error object, which the engine takes ownership of and frees."""
        return int(self._api.wasmtime_error_new(message))


def _no_op_finalizer(_env: Any) -> None:
    """Do nothing. The memory is reclaimed by `release`, or when the process exits."""


def _make_accessible(start: int, end: int, limit: int) -> bool:
    """Make a range accessible, using a huge page even if the range ends partway through one.

    The kernel allocates a huge page only if all of it is accessible, so the last page is opened in
    full for a moment. The part beyond ``end`` is then protected again, because the engine relies on
    faults there to detect out-of-bounds access.

    Args:
        start: The current end of the accessible range, a multiple of 4 KiB.
        end: The new end.
        limit: The end of the reservation.
    """
    page = end // _HUGE_PAGE * _HUGE_PAGE
    page_end = page + _HUGE_PAGE
    if page < start or page == end or page_end > limit:
        return bool(_libc.mprotect(start, end - start, _READ_WRITE) == 0)
    if _libc.mprotect(start, page_end - start, _READ_WRITE) != 0:
        return False
    ctypes.memset(page, 0, 1)
    return bool(_libc.mprotect(end, page_end - end, 0) == 0)
