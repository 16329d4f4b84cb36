"""Who may read the device's private data, and what may come of it (rules GUEST-040 ff.)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from roost.proplet.core.data_grants import ANY, Grant, Limit, limits_of, sums_by_program
from roost.proplet.errors import DataRefused
from roost.protocol.task.outcome import Outcome
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.blob import BLOB_MANIFEST
from roost.wire.topic import matches

MAX_READERS = 256
_BLOBS = BLOB_MANIFEST.template.partition("/")[0]


@dataclass(frozen=True, slots=True)
class Guard:
    """What the owner's entries mean to one task.

    Attributes:
        mounts: The guarded mounts that it reads, and the entries that speak for it at each.
        broken: Why nobody may read any mount now, though it reads one.
        summed: Whether an output of the task leaves only inside a private sum.
    """

    mounts: Mapping[str, tuple[Grant, ...]] = field(default_factory=dict)
    broken: str | None = None
    summed: bool = False

    def admit(self, image: str) -> "Guard":
        """Return what is left for a guest of this SHA-256, or for ``program:NAME``.

        Raises:
            DataRefused: it may not read one of the mounts.
        """
        left = {
            name: tuple(grant for grant in grants if grant.admits(image))
            for name, grants in self.mounts.items()
        }
        for name, grants in left.items():
            if not grants:
                who = image if image.startswith(PROGRAM_SCHEME) else f"the program sha256:{image}"
                detail = f"mount '{name}' may not be read by {who}"
                least = max((grant.sum_of or 0 for grant in self.mounts[name]), default=0)
                if least:  # the plain command would open what leaves only inside sums
                    raise DataRefused(
                        detail,
                        "Ask the device's owner to allow it there, for sums alone: `roost data "
                        f"allow --sum-of {least}`.",
                    )
                raise DataRefused(detail)
        return replace(self, mounts=left)

    def check(self, topics: Iterable[str]) -> None:
        """Make sure that all these topics may be written.

        Raises:
            DataRefused: one may not, or nothing may be read now.
        """
        if self.broken is not None:
            raise DataRefused(
                "no program may read a mount until the device's owner corrects the file: "
                f"{self.broken}"
            )
        for topic in topics:
            for name, grants in self.mounts.items():
                filters = [each for grant in grants for each in grant.topics]
                if not any(matches(each, topic) for each in filters):
                    raise DataRefused(_not_there(name, topic))

    @property
    def sum_of(self) -> int:
        """Of how many devices a sum must be in which something may leave; 0: it may leave alone."""
        found = (grant.sum_of or 0 for grants in self.mounts.values() for grant in grants)
        return max(found, default=0)

    @property
    def counts(self) -> frozenset[int]:
        """How many numbers the task must hand in; none: as many as it makes."""
        found = (grant.numbers for grants in self.mounts.values() for grant in grants)
        return frozenset(each for each in found if each is not None)

    @property
    def budgets(self) -> dict[str, Limit]:
        """The budgets that the task is charged to, by mount."""
        return limits_of(grant for grants in self.mounts.values() for grant in grants)

    def check_charged(self, charged: Iterable[str]) -> None:
        """Make sure that a run was charged to all budgets that there are now.

        Raises:
            DataRefused: one is newer than the run.
        """
        if new := sorted(self.budgets.keys() - set(charged)):
            raise DataRefused(
                f"mount '{new[0]}' got a budget after this task had begun", "Order it again."
            )

    def bind(self, spec: TaskSpec) -> "Guard":
        """Return what is left for an admitted program once its task is known to hand in to sums.

        A task without outputs is refused as well: nobody would see what it finds, and what it does
        could still tell of it, again and again if it is a service.

        Raises:
            DataRefused: something of the task would leave alone, or in too small a sum; or
                it would go on speaking of data that has a budget.
        """
        if self.budgets and (spec.stream is not None or spec.stays_up or not spec.outputs):
            raise DataRefused(
                f"mount '{min(self.budgets)}' has a budget, so nothing leaves of it but the "
                "outputs of a task that ends: no printed text, no stream, no service",
                cure="",
            )
        sums = [output.sum.at_least if output.sum else 0 for output in spec.outputs]
        if self.sum_of and (spec.stream is not None or min(sums, default=0) < self.sum_of):
            names = ", ".join(
                f"'{name}'"
                for name, grants in self.mounts.items()
                if any(grant.sum_of for grant in grants)
            )
            raise DataRefused(
                f"what a program finds in mount {names} leaves this device only inside a private "
                f"sum of at least {self.sum_of} devices: order it with --sum-of {self.sum_of}",
                cure="",
            )
        return replace(self, summed=spec.is_summed)

    @property
    def quiet(self) -> bool:
        """Whether what the task says of itself stays here."""
        told = all(any(grant.reports for grant in grants) for grants in self.mounts.values())
        return self.summed or not told

    def hush(self, outcome: Outcome) -> Outcome:
        """Return what may be said of how the task ended, once it may have read a mount."""
        if not self.quiet:
            return outcome
        failed = outcome.reason is not None
        why = f"details withheld, because the task read the guarded mount {', '.join(self.mounts)}"
        if self.budgets:
            why = (
                f"details withheld, because mount '{min(self.budgets)}' has a budget: try the "
                "program by hand there"
            )
        elif self.summed:
            why = (
                "details withheld, because what the task finds leaves this device only inside a "
                "sum: try the program by hand there"
            )
            if outcome.reason is FailureReason.OUTPUT_MISSING:  # which tells as much
                why = "it ended well, but printed no number"
        wall_s = None if outcome.usage is None else outcome.usage.wall_s
        return replace(
            outcome,
            message=why if failed else "",
            exit_code=None if failed else outcome.exit_code,
            stderr_tail="",
            stdout_tail="",
            usage=Usage(wall_s=wall_s),
        )


@dataclass(frozen=True, slots=True)
class Rules:
    """All entries of the owner's file, as they are known now.

    Attributes:
        grants: The entries.
        shut: Mounts that were guarded earlier in this process, and are named no more.
        broken: Why the file cannot be read now.
    """

    grants: tuple[Grant, ...] = ()
    shut: frozenset[str] = frozenset()
    broken: str | None = None

    @property
    def guarded(self) -> frozenset[str]:
        """The names of the guarded mounts."""
        return self.shut | {grant.mount for grant in self.grants}

    def after(self, grants: tuple[Grant, ...]) -> "Rules":
        """Return the rules once the file says this: nothing opens by being named no more."""
        shut = self.guarded - {grant.mount for grant in grants}
        return Rules(grants, shut)

    @property
    def sums_of(self) -> dict[str, int]:
        """The mounts of which nothing leaves but sums, and of how many devices every program's."""
        each = {name: sums_by_program(self.grants, name) for name in sorted(self.guarded)}
        return {
            name: max(programs.values())
            for name, programs in each.items()
            if programs and all(programs.values())
        }

    @property
    def readers(self) -> dict[str, dict[str, int]]:
        """The images allowed to read each guarded mount, in the form of ``Presence.readers``.

        Mounts that would take the total above ``MAX_READERS`` are omitted, to bound the presence.
        """
        readers, room = dict[str, dict[str, int]](), MAX_READERS
        for mount in sorted(self.guarded):
            sizes = sums_by_program(self.grants, mount)
            if len(sizes) <= room:
                readers[mount] = {_reader_name(image): size for image, size in sizes.items()}
                room -= len(sizes)
        return readers

    def held_for(self, image: str) -> frozenset[str]:
        """Return the mounts of which this program may let out only sums, or what is counted."""
        return frozenset(
            grant.mount
            for grant in self.grants
            if (grant.sum_of or grant.budget) and image in grant.images
        )

    def broken_by(self, why: str) -> "Rules":
        """Return the rules while the file cannot be read; what it said is not forgotten."""
        return replace(self, broken=why)

    def guard(self, mounts: Iterable[str]) -> Guard:
        """Return what the entries mean to a task that reads these mounts, other names included."""
        names = sorted(set(mounts))
        found = {
            name: tuple(grant for grant in self.grants if grant.mount == name)
            for name in names
            if name in self.guarded
        }
        return Guard(found, self.broken if names else None)


def _reader_name(image: str) -> str:
    return image if image == ANY or image.startswith(PROGRAM_SCHEME) else f"sha256:{image}"


def _not_there(mount: str, topic: str) -> str:
    """Say which topic is refused; a blob's would tell the digest of what was read."""
    first, *more = topic.split("/")
    shown = f"{first}/{more[0]}/#" if first == _BLOBS and more else topic
    return f"a program that reads mount '{mount}' may not write to {shown} here"
