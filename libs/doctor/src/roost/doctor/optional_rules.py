"""Recognition of an earlier release's ACL, which lacks only the rules of newer topics."""

# Stored: 0.6.0

from pathlib import Path
from typing import Final

from roost.protocol.round.topics import CONSENT_START
from roost.site.accounts.cluster_access.accounts import AccountFile
from roost.site.acl import Permissions
from roost.site.broker_folder import BrokerFolder, workload_topics
from roost.wire.service_messages import OPTIONAL_TOPICS
from roost.wire.topic import covers

_NEWER_TOPICS: Final = (*OPTIONAL_TOPICS, CONSENT_START)
"""The topics that the ACLs of 0.5.0 or 0.6.0 lack, and without which training still works."""


def lacks_only_optional_rules(folder: BrokerFolder, file: Path) -> bool:
    """Return whether a file is what Roost would generate, apart from the newer topics' rules.

    Raises:
        OSError: If the files belong to another user.
    """
    if file not in (folder.paths.acl, folder.paths.accounts) or not file.exists():
        return False
    site = folder.site()
    expected = folder.auth_files(site, folder.users(), workload_topics(site)).render()[file]
    strip = _strip_acl if file == folder.paths.acl else _strip_accounts
    try:
        return strip(file.read_text(errors="replace")) == strip(expected)
    except ValueError:  # The accounts file is damaged.
        return False


def _is_optional(rule: str) -> bool:
    """Return whether a filter, with any prefix, or a line of an ACL ends in a newer topic."""
    levels = rule.rstrip().rpartition(" ")[2].split("/")
    return any(
        covers(topic.filter, "/".join(levels[-len(topic.filter.split("/")) :]))
        for topic in _NEWER_TOPICS
    )


def _strip_acl(text: str) -> str:
    return "".join(line for line in text.splitlines(keepends=True) if not _is_optional(line))


def _strip_accounts(text: str) -> str:
    accounts = AccountFile.model_validate_json(text)
    for name, (password_hash, granted) in accounts.others.items():
        read, write = (
            [t for t in ts if not _is_optional(t)] for ts in (granted.read, granted.write)
        )
        accounts.others[name] = (
            password_hash,
            Permissions(read=read, write=write, deny=granted.deny),
        )
    return accounts.model_dump_json()
