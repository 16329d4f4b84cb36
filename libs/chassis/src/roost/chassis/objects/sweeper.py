"""Garbage collection of the objects that a service's state does not refer to."""

from collections.abc import Callable, Collection

from roost.chassis.logs import get_logger
from roost.chassis.objects.port import ObjectStore, ObjectStoreRefusedError


class Sweeper:
    """A collector of deleted files, interrupted uploads and the uploads of former leaders.

    This is the only code in a service that deletes its objects. It is safe even in a process that
    is suspended before a deletion and resumes after a takeover: the object was listed while the
    lease was still held, so no successor uploaded it, and keys are never reused.
    """

    def __init__(
        self,
        objects: ObjectStore,
        prefix: str,
        keys_in_use: Callable[[], Collection[str]],
        is_leader: Callable[[], bool],
        grace_s: float,
    ) -> None:
        """Create the sweeper.

        Args:
            objects: The object store.
            prefix: The prefix of the service's keys.
            keys_in_use: Returns the keys that the committed state refers to, or soon may.
            is_leader: Returns whether this process holds the service's lease.
            grace_s: The seconds for which an unused object is retained, for running backups.
        """
        self._objects, self._prefix, self._grace_s = objects, prefix, grace_s
        self._keys_in_use, self._is_leader = keys_in_use, is_leader
        self._unused_since: dict[tuple[str, str | None], float] = {}

    def sweep(self, now: float) -> None:
        """Delete what has been unused for the grace period. `now` is in monotonic seconds.

        Raises:
            roost.chassis.objects.port.ObjectStoreError: If a request fails.
        """
        listed: list[tuple[str, str | None]] = [
            (key, None) for key in self._objects.keys(self._prefix)
        ]
        try:
            listed += self._objects.unfinished_uploads(self._prefix)
        except ObjectStoreRefusedError as error:  # This listing needs a separate permission.
            get_logger().error("sweep.failed", why=str(error))
        in_use = self._keys_in_use()  # After the listing, so that it covers every listed upload.
        self._unused_since = {
            entry: self._unused_since.get(entry, now) for entry in listed if entry[0] not in in_use
        }
        due = [entry for entry, since in self._unused_since.items() if now - since >= self._grace_s]
        for key, upload_id in due:
            if not self._is_leader():
                return
            if upload_id is None:
                self._objects.delete(key)
            else:
                self._objects.abort_upload(key, upload_id)
        if due:
            get_logger().debug("objects.swept", count=len(due))
