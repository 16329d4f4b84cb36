"""The check of the S3-compatible store that holds the services' files."""

import os
from collections.abc import Iterator

from roost.chassis.errors import ChassisError
from roost.chassis.objects.url import parse_blob_url
from roost.doctor import success_messages
from roost.doctor.finding import PROBLEM, Finding, passed_finding
from roost.doctor.shell_env import use_site_object_store
from roost.site.state_dir import StateDir
from roost.site.store.stored_files import BLOB_VARIABLE

_SUBJECT = "object store"


def check_object_store(state: StateDir) -> Iterator[Finding]:
    """Check the object store of the running `roost up`, or else the one that this shell names."""
    with use_site_object_store(state):
        url = os.environ.get(BLOB_VARIABLE)
        findings = [_probe(url)] if url else []
    yield from findings


def _probe(url: str) -> Finding:
    try:
        objects = parse_blob_url(url).connect()
        objects.check("doctor/probe")
        next(objects.unfinished_uploads("doctor/"), None)  # Sweeps need this permission too.
    except ChassisError as error:  # Each message names the fix.
        return Finding(_SUBJECT, PROBLEM, str(error))
    return passed_finding(_SUBJECT, success_messages.OBJECT_STORE, location=objects.location)
