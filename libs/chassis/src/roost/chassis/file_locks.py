"""Exclusive file locks, released when the file is closed or the process exits."""

import os
import sys

if sys.platform == "win32":
    import msvcrt

    _FAR = 2**30
    """The offset to lock. It is past the content, because Windows blocks reads of locked bytes."""

    def try_lock(handle: int) -> bool:
        """Lock a file exclusively without blocking. Return False if it is already locked."""
        position = os.lseek(handle, 0, os.SEEK_CUR)
        os.lseek(handle, _FAR, os.SEEK_SET)
        try:
            msvcrt.locking(handle, msvcrt.LK_NBLCK, 1)
        except PermissionError:
            return False
        finally:
            os.lseek(handle, position, os.SEEK_SET)
        return True

else:
    import fcntl

    def try_lock(handle: int) -> bool:
        """Lock a file exclusively without blocking. Return False if it is already locked."""
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True
