"""A check for the rules that a hand-maintained ACL lacks, as after an upgrade."""

from collections.abc import Iterable, Iterator
from typing import Final

from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.site.acl import ANYONE
from roost.wire.redaction import REDACTED_SUFFIX, copy_suffixes
from roost.wire.service_messages import OPTIONAL_TOPICS, LogLevelNow
from roost.wire.topic import OBSERVER, matches

_TOPICS: Final = (*TASK_TOPICS, *ROUND_TOPICS, *OPTIONAL_TOPICS)
_ROLE_NAMES: Final = {ANYONE: "every user", OBSERVER: "people and services"}
_READERS_BY_FILTER: Final = {
    **{t.filter: ", ".join(_ROLE_NAMES.get(role, role) for role in t.readers) for t in _TOPICS},
    **{t.filter + suffix: "viewers" for t in _TOPICS for suffix in copy_suffixes(t)},
    **{t.filter + REDACTED_SUFFIX: "viewers and devices" for t in _TOPICS if t.redact_for_devices},
}


def check_denied_topics(replies: Iterable[LogLevelNow]) -> Iterator[Finding]:
    """Name the protocol topics that the broker denied to each service.

    A broker may deny reading without any error, so each topic's readers are named too.
    """
    for reply in replies:
        rules = [
            f"`{topic_filter}` (read by {readers})"
            for topic_filter, readers in _READERS_BY_FILTER.items()
            if any(matches(topic_filter, topic) for topic in reply.denied_topics or ())
        ]
        if rules:
            yield fault_finding(
                "broker ACL",
                f"does not let {reply.service} write {', '.join(rules)}",
                "Add the rules that the changelog lists, or run `roost broker setup` if it "
                f"generated the ACL. Then restart {reply.service}",
                level=WARNING,
            )
