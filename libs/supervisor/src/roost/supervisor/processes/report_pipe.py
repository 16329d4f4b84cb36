"""The pipe on which a supervised process reports to its supervisor."""

import os

from roost.client.formatting.text_table import to_json_line
from roost.supervisor.processes.child_process import REPORT_FD


def report_to_supervisor(value: dict[str, object]) -> None:
    """Send a report to the supervisor, if there is one."""
    fd = os.environ.get(REPORT_FD)
    if fd is not None:
        os.write(int(fd), to_json_line(value).encode() + b"\n")
