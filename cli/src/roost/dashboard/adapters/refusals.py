"""The library's errors as answers, and a limit on how many requests may wait for it."""

import errno
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Final

from fastapi import HTTPException
from roost.client.errors import NoBroker, NotFound, RoostError, UsageProblem, WaitedTooLong

STATUS: Final = {
    NotFound: HTTPStatus.NOT_FOUND,
    UsageProblem: HTTPStatus.UNPROCESSABLE_ENTITY,
    NoBroker: HTTPStatus.SERVICE_UNAVAILABLE,
    WaitedTooLong: HTTPStatus.GATEWAY_TIMEOUT,
}
"""What the library's errors are over HTTP; all others are conflicts with what there is."""

ANSWER_S: Final = 30.0
_WAITING: Final = threading.BoundedSemaphore(16)
"""Orders that wait hold a thread each, and some must be left for readers."""
_OF_DISKS: Final = (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES, errno.EBUSY)


@contextmanager
def refusals(
    places: threading.Semaphore = _WAITING, what: str = "orders wait for an answer"
) -> Iterator[None]:
    """Answer with the words of whoever refused.

    Args:
        places: How many may be at it at the same time.
        what: What there is too much of once none is left.
    """
    if not places.acquire(blocking=False):
        raise HTTPException(HTTPStatus.SERVICE_UNAVAILABLE, f"too many {what}; try again soon")
    try:
        yield
    except RoostError as error:
        status = STATUS.get(type(error), HTTPStatus.CONFLICT)
        raise HTTPException(status, str(error)) from error
    except OSError as error:
        if error.errno not in _OF_DISKS:
            raise
        said = f"the dashboard cannot write {error.filename or 'to its disk'}: {error.strerror}"
        raise HTTPException(HTTPStatus.INSUFFICIENT_STORAGE, said) from error
    finally:
        places.release()
