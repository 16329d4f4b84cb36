"""What a board keeps of the versions of Roost that it has, and what follows from that at a start.

A version is *on trial* from its first start until it has joined the broker and ended a test task.
One that does not get so far in `TRIAL_S` seconds or `TRIAL_STARTS` starts has failed.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any, Final, Self

TRIAL_S: Final = 570.0
"""With the pause before the next start that makes less than ten minutes."""
TRIAL_STARTS: Final = 5
_MOST_MARKS: Final = 8


@dataclass(frozen=True, slots=True)
class Trial:
    """A version that has yet to show that it does.

    Attributes:
        order: Which order asked for it.
        starts: How often it was started.
        boot: The board's boot in which it began; another one has another clock.
        until: Seconds of that boot's clock when it has failed.
    """

    order: str
    starts: int
    boot: str
    until: float


@dataclass(frozen=True, slots=True)
class Switch:
    """The version that the next start begins.

    Attributes:
        to: Its name; None: what was installed on the board by hand.
        order: Which order asked for it; None: the version before comes back.
        saved: Whether the state was copied as the present version leaves it.
    """

    to: str | None
    order: str | None
    saved: bool = False


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a version was given up.

    Attributes:
        order: Which order had asked for it.
        why: For a person.
    """

    order: str
    why: str


@dataclass(frozen=True, slots=True)
class Record:
    """Everything that a board keeps about it.

    Attributes:
        runs: The version that runs; None: what was installed on the board by hand.
        before: The one that ran before it.
        switch: What the next start changes.
        trial: Set while the running version has yet to show that it does.
        failure: The last version that was given up.
        marks: Versions that ran when somebody asked to note them, by the name of the note.
    """

    runs: str | None = None
    before: str | None = None
    switch: Switch | None = None
    trial: Trial | None = None
    failure: Failure | None = None
    marks: Mapping[str, str | None] = field(default_factory=dict)

    @classmethod
    def parse(cls, found: Mapping[str, Any]) -> Self:
        """Read what ``dump`` wrote, perhaps in another version: what is not known is left out."""
        known = _known(cls, found)
        for name, kind in (("switch", Switch), ("trial", Trial), ("failure", Failure)):
            if known.get(name) is not None:
                known[name] = kind(**_known(kind, known[name]))
        return cls(**known)

    def dump(self) -> dict[str, Any]:
        """Return it as JSON can hold it."""
        return asdict(self)

    def wanting(self, release: str | None, order: str | None) -> Self:
        """Let the next start begin another version; without an order it needs no trial."""
        return replace(self, switch=Switch(release, order))

    def marking(self, name: str) -> Self:
        """Note under a name what runs now; a name that was used before keeps what it says."""
        if name in self.marks:
            return self
        kept = list({**self.marks, name: self.runs}.items())[-_MOST_MARKS:]
        return replace(self, marks=dict(kept))

    def settled(self) -> Self:
        """The running version has shown that it does."""
        return replace(self, trial=None, failure=None)

    def started(self, now: float, boot: str, said: str) -> Self:
        """Count one more start of a version on trial, or give it up.

        Args:
            now: Seconds of the boot's clock.
            boot: Which boot that is.
            said: The last words of the start before.
        """
        trial = self.trial
        if trial is None:
            return self
        is_same = trial.boot == boot
        if trial.starts < TRIAL_STARTS and (not is_same or now < trial.until):
            until = trial.until if is_same else now + TRIAL_S
            return replace(self, trial=Trial(trial.order, trial.starts + 1, boot, until))
        what = "did not join the broker and end a test task in time"
        if trial.starts >= TRIAL_STARTS:
            what = f"ended {trial.starts} times before it had joined the broker"
        return self.rejected(what + (said and f": {said}"))

    def rejected(self, problem: str) -> Self:
        """Fail the release on trial, so that the next start rolls back.

        Args:
            problem: The reason, as a sentence without its subject, the release.
        """
        assert self.trial is not None
        failure = Failure(self.trial.order, f"{self.runs or 'the installed version'} {problem}")
        return replace(self, trial=None, switch=Switch(self.before, None), failure=failure)

    def returning_to_installed(self) -> Self:
        """Cancel any trial or pending switch, and select the manually installed release."""
        switch = None if self.runs is None else Switch(None, None)
        return replace(self, trial=None, switch=switch)

    def saved(self) -> Self:
        """The state was copied."""
        assert self.switch is not None
        return replace(self, switch=replace(self.switch, saved=True))

    def switched(self, now: float, boot: str) -> Self:
        """Begin the version that was wanted; one that comes back needs no trial."""
        switch = self.switch
        assert switch is not None
        trial = None
        if switch.order is not None:
            trial = Trial(switch.order, 1, boot, now + TRIAL_S)
        return replace(self, runs=switch.to, before=self.runs, switch=None, trial=trial)

    def given_up(self, why: str) -> Self:
        """Leave the version that runs in its place, and say why."""
        switch = self.switch
        assert switch is not None
        failure = self.failure if switch.order is None else Failure(switch.order, why)
        return replace(self, switch=None, failure=failure)


def _known(kind: type, found: Mapping[str, Any]) -> dict[str, Any]:
    return {each.name: found[each.name] for each in fields(kind) if each.name in found}
