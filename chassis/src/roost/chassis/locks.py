"""Locks on open files, which end when the file is closed or its process ends."""

import os
import sys

if sys.platform == "win32":
    import msvcrt

    _FAR = 2**30
    """Windows lets nobody else read a byte that is locked, so this one lies beyond the content."""

    def try_lock(handle: int) -> bool:
        """Lock a file for this descriptor alone; False: somebody else has."""
        place = os.lseek(handle, 0, os.SEEK_CUR)
        os.lseek(handle, _FAR, os.SEEK_SET)
        try:
            msvcrt.locking(handle, msvcrt.LK_NBLCK, 1)
        except PermissionError:
            return False
        finally:
            os.lseek(handle, place, os.SEEK_SET)
        return True

else:
    import fcntl

    def try_lock(handle: int) -> bool:
        """Lock a file for this descriptor alone; False: somebody else has."""
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True
