"""The requests for consent on a device, and the record of its owner's answers (OWNER-050 ff.)."""

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.chassis.installed_purposes import load_purposes
from roost.proplet.runtimes.consent.coverage import find_coverage
from roost.proplet.runtimes.consent.records import (
    ConsentDecision,
    ConsentDecisions,
    Coverage,
    Withdrawal,
)
from roost.proplet.runtimes.consent.store import ConsentStore, StoredRequest
from roost.protocol.task.consent import ConsentRequest, ConsentState
from roost.site.device import mount_rules
from roost.site.device.decision_history import Setting, Settings, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.machine_report import require_usable_folder
from roost.site.device.project_approvals import MAX_DECISIONS, as_usage_error

_ASKED: Final = {"subject", "settings", "sum_of"}


class DeviceConsents:
    """The requests of one proplet on this machine. Methods raise `UsageError` on file errors."""

    def __init__(self, proplet: LocalProplet) -> None:
        """Open a proplet's requests."""
        self.proplet, self.store = proplet, ConsentStore(proplet.state, self._find_coverage)

    def requests(self) -> list[StoredRequest]:
        """Return the stored requests, oldest first."""
        with as_usage_error():
            return self.store.requests()

    def decisions(self) -> ConsentDecisions:
        """Return the owner's answers."""
        with as_usage_error():
            return self.store.decisions()

    def read_settings(self, _file: Path) -> Settings:
        """Return the owner's answers as settings for the history."""
        return _describe(self.decisions())

    def mark_shown(self, requests: Sequence[StoredRequest]) -> None:
        """Record the requests that a review showed together."""
        self._change(lambda _old: {"shown": tuple(request.id for request in requests)})

    def record_answer(self, request: StoredRequest, state: ConsentState) -> None:
        """Record an approval or a rejection. Repeating it changes nothing."""

        def add(old: ConsentDecisions) -> dict[str, object]:
            last = old.decided.get(request.id)
            if last and (last.state, last.record.at) == (state, request.record.at):
                return {}
            others = [(key, item) for key, item in old.decided.items() if key != request.id]
            new = ConsentDecision(record=request.record, state=state, at=time.time())
            withdrawals = old.withdrawals
            if state is ConsentState.APPROVED:
                withdrawals = tuple(
                    w for w in withdrawals if not w.concerns(request.record.request)
                )
            decided = dict([*others, (request.id, new)][-MAX_DECISIONS:])
            return {"decided": decided, "withdrawals": withdrawals}

        self._change(add)

    def record_withdrawal(self, dataset: str, subject: str) -> None:
        """Record that a dataset's terms no longer admit a purpose or an image."""
        new = Withdrawal(dataset=dataset, subject=subject, at=time.time())
        withdrawn = {"state": ConsentState.WITHDRAWN, "at": new.at}

        def add(old: ConsentDecisions) -> dict[str, object]:
            others = (w for w in old.withdrawals if (w.dataset, w.subject) != (dataset, subject))
            decided = {
                key: item.model_copy(update=withdrawn)
                if item.state is ConsentState.APPROVED and new.concerns(item.record.request)
                else item
                for key, item in old.decided.items()
            }
            return {"decided": decided, "withdrawals": (*others, new)[-MAX_DECISIONS:]}

        self._change(add)

    def _find_coverage(self, request: ConsentRequest) -> Coverage:
        grants = mount_rules.read_terms(self.proplet, request.dataset).grants
        return find_coverage(request, grants, load_purposes())

    def _change(self, changes: Callable[[ConsentDecisions], dict[str, object]]) -> None:
        require_usable_folder(self.store.decisions_file)
        with lock_for_edit(self.store.decisions_file) as file, as_usage_error():
            old = self.store.decisions()
            new = old.model_copy(update=changes(old))
            record_change(file, _describe(old), _describe(new))
            write_atomic(file, new.model_dump_json(exclude_defaults=True).encode(), mode=0o644)


def record_withdrawal(proplet: LocalProplet, dataset: str, subject: str) -> None:
    """Let the proplet tell requesters that the owner withdrew a consent.

    Args:
        proplet: The proplet, whose terms no longer admit the subject.
        dataset: The dataset's name.
        subject: A purpose's name, `sha256:HEX` or `program:NAME`. `*` names no request, and is
            ignored.

    Raises:
        UsageError: If the withdrawal cannot be stored.
    """
    if not subject.endswith("*"):
        name = ConsentRequest(dataset=dataset, subject=subject).subject
        DeviceConsents(proplet).record_withdrawal(dataset, name)


def _describe(decisions: ConsentDecisions) -> Settings:
    """Return the answers for the history, in which a withdrawal appears as a change of terms."""
    settings = {}
    for key, decision in decisions.decided.items():
        request, users = decision.record.request, [*filter(None, decision.record.requesters)]
        context = request.model_dump(include=_ASKED, exclude_none=True)
        settings[key] = Setting(
            "request",
            decision.state.value,
            request.dataset,
            {"may_read": decision.state is ConsentState.APPROVED},
            f"sha256:{key}",
            decision.at or None,
            context | ({"requested_by": users} if users else {}),
        )
    return settings
