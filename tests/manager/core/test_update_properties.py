"""Whatever devices do, an update ends, and never risks more of them than it may."""

from dataclasses import dataclass, replace
from math import inf

from hypothesis import given
from hypothesis import strategies as st
from roost.manager.core.rolling_update_planning import (
    CHECK_INTERVAL_S,
    DeviceProgress,
    DeviceStatus,
    RollingUpdate,
    plan_next_step,
)
from roost.protocol.task.request import Restart, TaskRequest
from roost.protocol.task.services.rolling_update import UpdatePolicy
from roost.protocol.task.state import Launch

LAUNCH = Launch(topic="tasks/launch", sha256="0" * 64, key="s")
MONITOR_S, UPDATE_TIMEOUT_S, OFFLINE_AFTER_S = 30.0, 100.0, 30.0


@dataclass(frozen=True)
class Fate:
    """What becomes of the new version on a device.

    Attributes:
        back_at: When the device can be reached.
        well_s: So long after it got the version it does well.
        ends_s: So long after that its program ends.
        gone_s: So long after that nothing is heard of it any more.
    """

    back_at: float
    well_s: float
    ends_s: float
    gone_s: float

    def seen(self, name: str, got: float | None, now: float) -> DeviceStatus:
        """Return the device as the manager sees it."""
        if now < self.back_at:
            return DeviceStatus(name, name, is_unavailable=now >= OFFLINE_AFTER_S)
        if got is None:
            return DeviceStatus(name, name, can_update=True)
        heard_at = min(now, got + self.gone_s)
        ended = heard_at >= got + self.ends_s
        is_well = heard_at >= got + self.well_s and not ended
        problem = "why" if ended else None
        return DeviceStatus(name, name, is_healthy=is_well, heard_at=heard_at, problem=problem)

    @property
    def is_good(self) -> bool:
        """Whether the version can prove itself there."""
        lasts = min(self.gone_s, self.ends_s) >= self.well_s + MONITOR_S
        return self.well_s < UPDATE_TIMEOUT_S and lasts


DEVICE_BEHAVIOURS = st.builds(
    Fate,
    st.sampled_from([0.0, 0.0, 0.0, 200.0, inf]),
    st.sampled_from([0.0, 5.0, 95.0, inf]),
    st.sampled_from([inf, inf, inf, 0.0, 10.0]),
    st.sampled_from([inf, inf, 0.0, 20.0, 200.0]),
)


@given(st.lists(DEVICE_BEHAVIOURS, min_size=1, max_size=6), st.integers(1, 3))
def test_update_completes_or_rolls_back_within_the_concurrency_limit(
    fates: list[Fate], at_once: int
) -> None:
    policy = UpdatePolicy(at_once=at_once, monitor_s=MONITOR_S, timeout_s=UPDATE_TIMEOUT_S)
    request = TaskRequest(
        image="program:x", task_id="s", proplets="all", restart=Restart.ALWAYS, update=policy
    )
    names = [str(number) for number in range(len(fates))]
    update, now, got = RollingUpdate(request, LAUNCH, request, None, tuple(names)), 0.0, {}
    for _ in range(200):
        devices = [
            fate.seen(name, got.get(name), now) for name, fate in zip(names, fates, strict=True)
        ]
        found = plan_next_step(update, devices, now, 0.0)
        if (found.failure is not None and not update.awaits) or found.done:
            break
        got |= dict.fromkeys(found.to_update, now)
        given = {**found.given, **{id_: DeviceProgress(now) for id_ in found.to_update}}
        if found.failure is not None:
            given[found.failed] = DeviceProgress(now, failed=found.failure)
        update = replace(update, given=given, awaits=update.awaits or found.awaits)
        trying = [each for each in update.given.values() if not each.proven and not each.failed]
        assert len(trying) <= at_once
        now = now if found.to_update else min(found.check_at, now + CHECK_INTERVAL_S)
    else:
        away = {name for name, fate in zip(names, fates, strict=True) if fate.back_at == inf}
        assert away == set(names) - set(got), "only who is away is waited for"
        assert update.awaits == bool(got)
        return
    if found.done:
        assert set(got) == set(names)
        assert any(each.proven for each in found.given.values()), "somebody has proven it"
        for name in names:
            assert found.given[name].proven == fates[names.index(name)].is_good
    else:
        assert any(not fates[names.index(name)].is_good for name in got)
