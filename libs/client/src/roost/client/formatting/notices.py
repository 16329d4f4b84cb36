"""Display of the notices and device failures that the coordinator stores."""

from collections.abc import Callable, Collection, Iterable
from typing import Final

from roost.protocol.round.messages import ExperimentState, RoundComplete
from roost.protocol.round.notices import DeviceFailure, Notice, NoticeCode
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import INFO, format_note

_MAX_NAMES_SHOWN: Final = 3
_PER_DEVICE: Final = (NoticeCode.SCRIPT, NoticeCode.LR_SCHEDULE, NoticeCode.RETRY)
_REMINDERS: Final = (
    NoticeCode.LEFT_OUT,
    NoticeCode.UNREAD_SETTINGS,
    NoticeCode.DEVICE_LEFT_OUT,
    NoticeCode.LABEL_TYPE,
    NoticeCode.EMPTY_COLUMN,
)


def format_notice(notice: Notice, participants: Collection[str] = ()) -> str:
    """Format a notice. Script and retry warnings name their devices, unless all `participants`."""
    is_general = notice.code not in _PER_DEVICE or set(notice.devices) in (set(), set(participants))
    if notice.level == INFO or is_general:
        return format_note(notice.level, notice.text)
    names = abbreviate_names(notice.devices, _MAX_NAMES_SHOWN)
    where = f"more than {len(notice.devices)} devices" if notice.more_devices else names
    return f"{notice.level} on {where}: {notice.text}"


def format_reminders(notices: Iterable[Notice]) -> list[str]:
    """Return the warnings that a final summary repeats, because they cast doubt on the result."""
    return [format_notice(notice) for notice in notices if notice.code in _REMINDERS]


def format_failure(failure: DeviceFailure) -> str:
    """Format a failure's device and cause on one line."""
    event = "sent an update that was rejected" if failure.kind == "rejected" else "sent no update"
    return ": ".join(filter(None, (f"{failure.device} {event}", failure.cause, failure.text)))


class NoticePrinter:
    """A printer that shows each notice once, although successive states repeat it.

    Args:
        tell: Receives each line.
        shown: The notices that the user has already seen.
        warnings_only: Whether to skip informational notices, except those that label metrics.
    """

    def __init__(
        self,
        tell: Callable[[str], None],
        shown: Iterable[Notice] = (),
        *,
        warnings_only: bool = False,
    ) -> None:
        self._tell, self._warnings_only = tell, warnings_only
        self._shown = {notice.key for notice in shown}

    def skip(self, notices: Iterable[Notice]) -> None:
        """Treat notices as already shown."""
        self._shown.update(notice.key for notice in notices)

    def show(self, notices: Iterable[Notice], participants: Collection[str] = ()) -> None:
        """Print the notices that are new. See `format_notice`."""
        for notice in notices:
            is_optional = notice.level == INFO and notice.code != NoticeCode.METRICS
            if notice.key not in self._shown and not (self._warnings_only and is_optional):
                self._shown.add(notice.key)
                self._tell(format_notice(notice, participants))

    def show_round(self, complete: RoundComplete) -> None:
        """Print a round's new notices, except those in its `message`, which the caller prints.

        The announcement of a retry is outdated once the round has ended.
        """
        separate = (
            NoticeCode.PREPARATION,
            NoticeCode.OMITTED,
            NoticeCode.METRICS,
            NoticeCode.SKIPPED_ROWS,
            *_PER_DEVICE,
        )
        self.skip(
            notice
            for notice in complete.notices
            if notice.code not in separate
            or (notice.code, notice.level) == (NoticeCode.RETRY, INFO)
        )
        self.show(complete.notices, complete.verdicts)

    def skip_reminders(self, state: ExperimentState) -> None:
        """Treat the notices as shown that the summary of a finished experiment is about to list."""
        self.skip(n for n in state.notices if state.state.final and n.code in _REMINDERS)

    def show_experiment(self, state: ExperimentState) -> None:
        """Print an experiment's new notices."""
        self.show(state.notices, (state.order or {}).get("participants") or ())
