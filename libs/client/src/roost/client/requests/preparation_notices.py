"""Recording of the notes from a request's preparation, for the coordinator to store."""

from collections.abc import Callable, Iterable
from typing import Final

from roost.client.state.service_faults import Notify
from roost.protocol.round.notices import INFO, WARNING, Notice, NoticeCode, merge_notices

_WARNING_PREFIX: Final = "warning: "


class NoticeRecorder:
    """A `tell` callback that records each note, and passes it on to the caller's callback.

    Args:
        tell: The caller's callback, or None.
        default: Receives the notes if `tell` is None.

    Attributes:
        notices: The recorded notes.
    """

    def __init__(self, tell: Notify | None, default: Notify) -> None:
        self.tell, self._default = tell, default
        self.notices: tuple[Notice, ...] = ()

    def __call__(self, text: str, devices: Iterable[str] = ()) -> None:
        """Record a note and display it."""
        self.record(text, devices)
        (self.tell or self._default)(text)

    def record(self, text: str, devices: Iterable[str] = ()) -> None:
        """Record a note. It is a warning if it is labelled as one or concerns devices."""
        names, body = tuple(devices), text.removeprefix(_WARNING_PREFIX)
        notice = Notice.of(
            NoticeCode.PREPARATION, body, names, WARNING if names or body != text else INFO
        )
        self.notices = merge_notices(self.notices, [notice])


def has_listener(tell: Notify | None) -> bool:
    """Return whether the caller passed a callback. Otherwise, the SDK issues Python warnings."""
    return (tell.tell if isinstance(tell, NoticeRecorder) else tell) is not None


def report_devices(tell: Notify, text: str, devices: Iterable[str]) -> None:
    """Report a problem with particular devices, such as their exclusion."""
    if isinstance(tell, NoticeRecorder):
        tell(text, devices)
    else:
        tell(text)


def report_to_listener(
    tell: Callable[[str], object] | None, text: str, devices: Iterable[str] = ()
) -> None:
    """Record a note, but display it only if the caller passed a callback."""
    if isinstance(tell, NoticeRecorder):
        tell.record(text, devices)
        tell = tell.tell
    if tell is not None:
        tell(text)


def report_script_warning(tell: Notify | None, text: str, device: str) -> None:
    """Record a warning from the script that creates the initial model, and tell any listener."""
    if isinstance(tell, NoticeRecorder):
        tell.notices = merge_notices(tell.notices, [Notice.of(NoticeCode.SCRIPT, text, [device])])
        tell = tell.tell
    report_to_listener(tell, _WARNING_PREFIX + text)


def report_left_out(tell: Notify | None, default: Notify, warning: str | None) -> None:
    """Display and record a project's warning about missing files, which summaries repeat."""
    if warning is None:
        return
    if isinstance(tell, NoticeRecorder):
        tell.notices = merge_notices(tell.notices, [Notice.of(NoticeCode.LEFT_OUT, warning)])
        tell = tell.tell
    (tell or default)(_WARNING_PREFIX + warning)


def progress_callback(tell: Notify | None, default: Notify) -> Notify:
    """Return a callback for progress lines, which records only the warnings among them."""
    if not isinstance(tell, NoticeRecorder):
        return tell or default

    def report(text: str) -> None:
        if text.startswith(_WARNING_PREFIX):
            tell.record(text)
        (tell.tell or default)(text)

    return report
