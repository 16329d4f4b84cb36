"""The declaration that a collection follows and the fate of its samples, for the owner."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Self

from roost.chassis.storage.store import open_readonly
from roost.site.collection.declaration import CollectionFiles
from roost.site.collection.intake import find_published_topics
from roost.tables.collecting.description import describe
from roost.tables.collecting.inbox import Inbox
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.collecting.sample_feed import SampleFeed

_COUNTS: Final = {
    "samples": "assembled",
    "waiting": "waiting for a label",
    "unlabeled": "never labeled",
    "overflowed": "dropped because too many were waiting",
    "interrupted": "readings not stored because a gap interrupted their window",
    "withheld": "not published after an outage",
    "untimed": "not stored because a restart or an outage hid their time",
    "untimed_labels": "labels of such samples",
    "unmatched": "labels without a sample",
    "duplicates": "repeated messages",
    "discarded": "messages dropped before the proposal",
}
_CONSTANT: Final = "not varied yet: {} (if one is a setting, drop it with --leave-out)"
_LATE_OR_UTC: Final = (
    "the labels are late by exactly the offset of their zone; if they are sent at once, add "
    '"zones": {{"{}": "UTC"}} to the declaration'
)
_OVERFLOW: Final = (
    "too many samples wait for a label, so only some are kept; in the declaration, lower the "
    'label\'s "wait_s" or raise "stride"'
)
_INTERRUPTED: Final = (
    "a stored sample needs {} consecutive readings; if the sensor has slowed down, restore its "
    'rate or raise "{}" in the declaration'
)
_NO_EVENT_TIME: Final = (
    "the broker does not record when a queued message was sent; if the messages have a time, set "
    '"time" in the declaration. Labels that name an "id" need no time'
)
_QUEUED_WINDOWS: Final = (
    'if the sensor never pauses, raise "max_gap_s" above the duration of a restart; windows then '
    "continue through the queued readings"
)


@dataclass(frozen=True)
class SampleStatus:
    """A snapshot of a collection's assembler.

    Attributes:
        declaration: The declaration in effect, if any.
        left_out: The proposal's reason for each field that is not an input.
        counts: The assembler's counts, and the number of `waiting` samples.
        first_messages: The number of messages that wait for a proposal.
        constant_inputs: The inputs that have had only one value.
        doubtful_label: The topic of labels that are either late or in UTC; empty for none.
    """

    declaration: SampleDeclaration | None = None
    left_out: dict[str, str] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)
    first_messages: int = 0
    constant_inputs: tuple[str, ...] = ()
    doubtful_label: str = ""

    @classmethod
    def read(cls, files: CollectionFiles) -> Self:
        """Replay the journal without changing it. Raise `sqlite3.Error` if it is unreadable."""
        if not files.inbox.exists():
            return cls()
        with open_readonly(files.inbox) as database:
            feed = SampleFeed(Inbox(database))
        counts = {"discarded": feed.discarded}
        if feed.assembler:
            counts |= {**feed.assembler.counts, "waiting": feed.assembler.waiting}
        published = find_published_topics(files.folder.parent)
        left_out = {name: why for name, why in feed.left_out.items() if name not in published}
        constant = feed.assembler.watch.constant_inputs if feed.assembler else ()
        doubtful = feed.assembler.clocks.find_doubtful_label() if feed.assembler else ""
        return cls(
            feed.declaration, left_out, counts, len(feed.first_messages), (*constant,), doubtful
        )

    def to_json(self) -> dict[str, Any]:
        """Return the fields for `--json`."""
        counts = dict.fromkeys(_COUNTS, 0) | self.counts
        declaration = self.declaration and self.declaration.to_json()
        fields = {"declaration": declaration, "left_out": self.left_out, "samples": counts}
        return fields | {"constant_inputs": [*self.constant_inputs]}

    def to_lines(self, file: Path) -> list[str]:
        """Return the counts that are not 0, and the declaration of `file` in words."""
        if self.declaration is None:
            return []
        outcomes = [f"{self.counts[k]} {text}" for k, text in _COUNTS.items() if self.counts.get(k)]
        missing = [
            f"{name} in {count}"
            for name in self.declaration.inputs
            if (count := self.counts.get(f"missing {name}"))
        ]
        needs_time = self.counts.get("untimed") and not self.declaration.time
        gap_key = "max_gap_s" if isinstance(self.declaration.trigger, str) else "hold_s"
        has_windows = gap_key == "max_gap_s" and self.declaration.readings_per_sample > 1
        gap_advice = _INTERRUPTED.format(self.declaration.readings_per_sample, gap_key)
        return [
            *(["samples: " + ", ".join(outcomes)] if outcomes else []),
            *(["missing values: " + ", ".join(missing)] if missing else []),
            *([_CONSTANT.format(", ".join(self.constant_inputs))] if self.constant_inputs else []),
            *([_LATE_OR_UTC.format(self.doubtful_label)] if self.doubtful_label else []),
            *([_OVERFLOW] if self.counts.get("overflowed") else []),
            *([gap_advice] if self.counts.get("interrupted") else []),
            *([_NO_EVENT_TIME] if needs_time else []),
            *([_QUEUED_WINDOWS] if needs_time and has_windows else []),
            f"declaration (edit it in {file}):",
            *(f"  {line}" for line in describe(self.declaration, self.left_out)),
        ]
