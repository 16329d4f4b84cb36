"""Fetching and verification of secure sum plans."""

import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.transfer.transport import Transport
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.protocol.task.topics import SUM_PLAN
from roost.sums.plan import PublishedSumPlan, find_plan_error

_FETCH_TIMEOUT_S: Final = 30.0
_MAX_CACHED: Final = 8


class UntrustedPlanError(Exception):
    """A secure sum's plan failed verification. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class VerifiedPlanCache:
    """A cache of the secure sum plans that this device has fetched and verified.

    Attributes:
        proplet_id: This proplet's id.
        keys: This device's secure sum keys.
        transport: Fetches plans.
        folder: The directory for downloads in progress.
        now: Returns Unix time in seconds, for checking certificate expiry.
    """

    proplet_id: str
    keys: SumKeys
    transport: Transport
    folder: Path
    now: Callable[[], float] = time.time
    _known: OrderedDict[str, PublishedSumPlan] = field(default_factory=OrderedDict)

    def get(self, sum_id: str) -> PublishedSumPlan:
        """Return the verified plan of a secure sum in which this device takes part.

        Raises:
            UntrustedPlanError: If the plan would reveal more than a sum should, or fails
                verification.
            roost.chassis.errors.ChassisError: If the plan is not available.
            roost.wire.refusal.RejectedError: If the plan is malformed.
        """
        cached = self._known.get(sum_id)
        if cached is not None:
            return cached
        path = self.folder / f"plan-{threading.get_ident()}"
        try:
            self.transport.fetch_topic(SUM_PLAN.format(sum_id=sum_id), path, _FETCH_TIMEOUT_S)
            plan = PublishedSumPlan(path.read_bytes())
        finally:
            path.unlink(missing_ok=True)
        index = plan.indexes.get(self.proplet_id)
        agree = None if index is None else plan.content.devices[index].agree
        own_keys, trust = self.keys.public_keys_for(agree), self.keys.trust(self.now())
        problem = find_plan_error(plan, sum_id, self.proplet_id, own_keys, trust)
        if problem is not None:
            raise UntrustedPlanError(f"the plan of this sum cannot be trusted: {problem}")
        self._known[sum_id] = plan
        while len(self._known) > _MAX_CACHED:
            self._known.popitem(last=False)
        return plan
