"""The problems that a device knows about itself, whether or not it may report them (STREAM-043)."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from roost.client.errors import UsageError
from roost.proplet.adapters.activity import Activity, read_activity
from roost.proplet.adapters.sidecars import SIDECAR_SUFFIX
from roost.protocol.task.services.output_rules import OUTPUT_RULES
from roost.site.device.local_proplets import LocalProplet, find_local_proplets
from roost.site.state_dir import StateDir, lock_holder_pid


@dataclass(frozen=True)
class LocalProblem:
    """A problem of a device. Its text and fix may name topics and fields.

    Attributes:
        code: The type of problem, such as `service_flagging`.
        kind: The type of its subject, such as `collection`.
        subject: The id of its subject, as in the site's list of problems.
        text: The symptom, worded to follow the subject.
        fix: The remedy.
    """

    code: str
    kind: str
    subject: str
    text: str
    fix: str

    @property
    def title(self) -> str:
        """The subject as people name it, such as ``service air``."""
        return f"{self.kind} {self.subject}"

    def __str__(self) -> str:
        """Describe the symptom and the remedy."""
        return f"{self.title} {self.text}. {self.fix}"


def find_input_problems(proplet: LocalProplet, activity: Activity) -> Iterator[LocalProblem]:
    """Yield the problems of a running proplet's collections, and of its services' answers."""
    for file in sorted(proplet.data.glob(f"[!.]*{SIDECAR_SUFFIX}")):
        from roost.site.collection.local_problems import find_local_problems  # noqa: PLC0415 - slow

        dataset = file.name.removesuffix(SIDECAR_SUFFIX)
        for code, text, fix in find_local_problems(proplet.data / dataset):
            subject = f"{dataset} on {proplet.name}"
            yield LocalProblem(code, "collection", subject, f"has a problem: {text}", fix)
    rules = {rule.code.value: rule for rule in OUTPUT_RULES}
    topics = {use.task_id: use.output_topic or "" for use in activity.running}
    for fault in activity.faults:
        if (rule := rules.get(fault.code)) is not None and fault.task_id in topics:
            service = fault.task_id.removesuffix(f":{proplet.name}")
            fix = rule.describe_fix(topics[fault.task_id], "this device")
            yield LocalProblem(
                fault.code, "service", service, f"{rule.text} on {proplet.name}", fix
            )


def find_machine_problems(state: StateDir) -> Iterator[LocalProblem]:
    """Yield the problems of this machine's running proplets, as far as this user may read them."""
    with suppress(OSError, UsageError):
        for proplet in find_local_proplets(state):
            with suppress(OSError):
                if lock_holder_pid(proplet.state) is not None:
                    yield from find_input_problems(proplet, read_activity(proplet.state))
