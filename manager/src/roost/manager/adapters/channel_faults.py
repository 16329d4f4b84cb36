"""The faults of the alert channels that fail in any of a site's services (WIRE-122)."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from roost.chassis.alerts.channels import SUBJECT_KIND
from roost.chassis.problems.records import RECONNECT_S, Fault
from roost.protocol.task.problem_codes import ProblemCode
from roost.wire.service_messages import FailingChannel

_FIX: Final = (
    "Run `roost site test-alert` on the server, and correct or remove the channel. Each alert is "
    "retried for a day"
)


def find_channel_faults(
    failing: Mapping[str, Sequence[FailingChannel]], outdated: Collection[str], at: float
) -> Iterator[Fault]:
    """Yield one fault for each failing channel, however many services share it.

    Args:
        failing: The failing channels of each service.
        outdated: The services whose report may no longer be true, which opens no problem.
        at: The current time on the caller's clock.
    """
    reports: defaultdict[str, dict[str, FailingChannel]] = defaultdict(dict)
    for service, channels in sorted(failing.items()):
        for channel in channels:
            reports[channel.name][service] = channel
    for name, by_service in reports.items():
        current = {service: c for service, c in by_service.items() if service not in outdated}
        yield Fault(
            ProblemCode.ALERTS_UNDELIVERED,
            SUBJECT_KIND,
            name,
            "has not accepted alerts",
            _FIX,
            "; ".join(f"{service}: {channel.reason}" for service, channel in current.items()),
            since=at - max((channel.for_s for channel in current.values()), default=0.0),
            grace_s=RECONNECT_S,
            is_unproven=not current,
        )
