"""Choosing the rules that a collection follows: the owner's, a proposal, or whole messages."""

import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from roost.client.errors import UsageError
from roost.client.time_zone import local_time_zone
from roost.proplet.adapters.sidecars import SIDECAR_SUFFIX
from roost.proplet.adapters.streams.broker_link import merge_filters
from roost.protocol.task.problem_codes import ProblemCode
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.feed_problems import LocalProblem, find_feed_problems, format_command
from roost.site.collection.sync import create_collector, lock_log
from roost.tables import TableError
from roost.tables.appending.column_renaming import rename_columns
from roost.tables.appending.versions import has_data
from roost.tables.collecting.column_changes import ColumnChanges
from roost.tables.collecting.declaration_file import check_table, load_declaration, save_declaration
from roost.tables.collecting.inbox import Inbox
from roost.tables.collecting.input_choice import TooManyInputsError
from roost.tables.collecting.proposal import propose
from roost.tables.collecting.sample_declaration import MessageLabel, SampleDeclaration, TopicLabel
from roost.tables.collecting.sample_feed import SampleFeed
from roost.tables.collecting.sensor_wildcards import to_filter
from roost.tables.collecting.time_zones import name_zone
from roost.tables.mappings.stored_mapping import load_mapping, mapping_file
from roost.wire.topic_syntax import covers, find_topic_error

REFUSED: Final = "the declaration is refused"
_PROPOSAL_INTERVAL_S: Final = 1.0
_CHOICE_INTERVAL_S: Final = 60.0


class Review(NamedTuple):
    """The declaration to follow, and the reason if the one in the file is refused."""

    declaration: SampleDeclaration | None
    problem: str = ""


def review_declaration(folder: Path, current: SampleDeclaration | None) -> Review:
    """Return a dataset's declaration, or the `current` one if the file's is refused (TABLE-050)."""
    try:
        declaration = load_declaration(folder)
        if declaration and declaration != current:
            check_table(folder, declaration, current)
        if current and not declaration and has_data(folder):
            raise TableError(  # noqa: TRY301
                f'{mapping_file(folder)} has lost its "samples"; repeat `roost data collect TOPIC` '
                "to restore them"
            )
    except (TableError, OSError) as error:
        still = "; the previous one stays in effect" if current else ""
        return Review(current, f"{REFUSED}{still}: {error}")
    return Review(declaration)


def find_published_topics(data: Path) -> set[str]:
    """Return the topics on which the collections of a data folder publish their samples."""
    topics, suffix = set[str](), mapping_file(data / "_").name[1:]
    for file in data.glob(f"*{suffix}"):
        with suppress(TableError, OSError):
            if declaration := load_declaration(data / file.name.removesuffix(suffix)):
                topics.add(declaration.publish)
    return topics


def _find_other_labels(folder: Path) -> list[tuple[str, str]]:
    """Return the filter, and the key or topic, of the labels of the datasets beside `folder`."""
    labels, suffixes = (
        list[tuple[str, str]](),
        (mapping_file(folder / "_").name[1:], SIDECAR_SUFFIX),
    )
    names = {file.name.removesuffix(s) for s in suffixes for file in folder.parent.glob(f"*{s}")}
    for other in (folder.parent / name for name in sorted(names - {folder.name})):
        with suppress(TableError, UsageError, OSError):
            if (samples := load_declaration(other)) is None:  # Its proposal may come later.
                declared = CollectionFiles(other).read_declaration()
                labels += [(declared.topic, declared.label)] if declared else []
            elif isinstance(label := samples.label, TopicLabel):
                labels.append(
                    (to_filter(label.topic), label.path or label.topic.rpartition("*/")[2])
                )
            elif isinstance(label, MessageLabel):
                labels.append((to_filter(str(samples.trigger)), label.path))
    return labels


def find_device_zone() -> str:
    """Return the IANA name of this device's time zone, or else its current offset from UTC."""
    try:
        return local_time_zone()
    except UsageError:
        return name_zone(time.localtime().tm_gmtoff, time.time(), "UTC")


class Intake:
    """The rules of one run of a collection's sidecar.

    Attributes:
        feed: The assembler with its journal.
        takes_whole_rows: Whether each message is a row, as for a table without a declaration.
        problem: The reason why the declaration is refused, or cannot be proposed yet.
        awaits_choice: Whether that reason is that the owner must choose the inputs.
    """

    def __init__(
        self, folder: Path, declared: CollectionDeclaration, inbox: Inbox, now: float
    ) -> None:
        self._folder, self._declared = folder, declared
        self.feed = SampleFeed(inbox)
        self._stamp, self._next_proposal, self._proposed_from = self._read_stamp(), 0.0, 0
        self._review = review_declaration(folder, self.feed.declaration)
        self.problem, self.awaits_choice = self._review.problem, False
        self._zone, self._candidates = find_device_zone(), ""
        self.takes_whole_rows = self._review.declaration is None and has_data(folder)
        if self.takes_whole_rows:
            self.feed.pass_on_first_messages()
        elif self._review.declaration is None:
            self.feed.take_over_pending(declared.topic.replace("+", "_").replace("#", "_"), now)
        try:
            self._change_columns(inbox)
        except (TableError, OSError) as error:
            self.problem = f"cannot change the table's columns, so the edit has no effect: {error}"
        else:
            self.feed.follow(self._review.declaration)

    def _change_columns(self, inbox: Inbox) -> None:
        """Rename and drop the table's columns as an edit requires (TABLE-061)."""
        old, new = self.feed.declaration, self._review.declaration
        changes, files = ColumnChanges.between(old, new), CollectionFiles(self._folder)
        if not (new and new.store and changes.names and has_data(self._folder)):
            return
        if load_mapping(self._folder).reference:  # Its dictionary names the columns.
            return
        with lock_log(files):
            # After a crash, a task could otherwise merge rows that have the old columns.
            create_collector(files, self._declared, inbox, old).flush()
            rename_columns(self._folder, changes.names)

    def find_problems(self) -> list[LocalProblem]:
        """Return the problems of the feed and of its declaration."""
        if self.awaits_choice:
            command = format_command(self._folder, "--inputs", "NAME,NAME")
            fix = f"Choose them with `{command}`. The newest messages are kept until then"
            return [LocalProblem(ProblemCode.INPUTS_UNCHOSEN.value, self._candidates, fix)]
        assembler = self.feed.assembler
        problems = [*find_feed_problems(assembler, self._folder, self._zone)] if assembler else []
        if self.problem.startswith(REFUSED):
            code, fix = ProblemCode.DECLARATION_REFUSED, f"Correct {mapping_file(self._folder)}"
        else:
            code = ProblemCode.COLLECTION_STALLED
            fix = f"To change an option, add it to `{format_command(self._folder)}`"
        return problems + [LocalProblem(code.value, self.problem, fix)] * bool(self.problem)

    @property
    def filters(self) -> frozenset[str]:
        """The disjoint filters to subscribe to."""
        declaration, label = self.feed.declaration, self._declared.label
        is_topic = "/" in label and not (self.takes_whole_rows or find_topic_error(label))
        topics = declaration.topics if declaration else [label] * is_topic
        return merge_filters([self._declared.topic, *topics])

    def is_outdated(self) -> bool:
        """Return whether the declaration or the table has changed so that a new run is needed."""
        if self._stamp == (stamp := self._read_stamp()):
            return False
        review = review_declaration(self._folder, self.feed.declaration)
        takes_whole_rows = review.declaration is None and has_data(self._folder)
        if (review, takes_whole_rows) != (self._review, self.takes_whole_rows):
            return True
        self._stamp = stamp
        return False

    def would_create_outdated_table(self) -> bool:
        """Return whether there is no table, and the file declares other columns than this run."""
        if (current := self.feed.declaration) is None or has_data(self._folder):
            return False
        edited = review_declaration(self._folder, current).declaration
        return edited is None or (
            (edited.columns, edited.label_column) != (current.columns, current.label_column)
        )

    def _read_stamp(self) -> tuple[int, ...]:
        with suppress(OSError):
            status = mapping_file(self._folder).stat()
            return has_data(self._folder), status.st_ino, status.st_ctime_ns, status.st_size
        return (has_data(self._folder),)

    def try_proposal(self, readable: tuple[str, ...]) -> None:
        """Propose and store a declaration if one is needed. Services may read `readable`."""
        if self.takes_whole_rows or any(self._review) or time.monotonic() < self._next_proposal:
            return
        messages = self.feed.first_messages
        if self._proposed_from == (count := len(messages) + self.feed.discarded):
            return
        self._next_proposal, self._proposed_from = time.monotonic() + _PROPOSAL_INTERVAL_S, count
        # Publishing must not pass readings to a service that the owner does not let read them.
        may_publish = any(covers(allowed, self._declared.topic) for allowed in readable)
        requests = f"{self._folder.name}/readings"
        request = replace(
            self._declared.to_request(requests * may_publish),
            requests=requests,
            other_labels=_find_other_labels(self._folder),
            device_zone=self._zone,
        )
        derived = find_published_topics(self._folder.parent) - {self._declared.topic}
        try:
            proposal = propose([m for m in messages if m.topic not in derived], request)
            self.problem, self.awaits_choice = "", False
            if proposal is None or self.is_outdated():
                return
            save_declaration(self._folder, proposal.declaration)
        except (TableError, OSError) as error:
            self.problem = f"cannot propose a declaration: {error}"
            self.awaits_choice, self._candidates = isinstance(error, TooManyInputsError), str(error)
            self._next_proposal += _CHOICE_INTERVAL_S * self.awaits_choice
            return
        self.feed.left_out = proposal.left_out
        self._review = Review(proposal.declaration)
        self.feed.follow(proposal.declaration)
