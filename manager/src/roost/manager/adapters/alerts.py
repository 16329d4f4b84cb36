"""The text of the manager's alerts."""

from datetime import datetime

from roost.manager.core.effects import Alert


def format_alert(alert: Alert) -> str:
    """Format an alert as one line: device, problem, start time, cause and fix."""
    since = ""
    if alert.since is not None:
        since = f" since {datetime.fromtimestamp(alert.since).astimezone():%Y-%m-%d %H:%M}"
    cause = f": {alert.why}" if alert.why else ""
    fix = f". {alert.cure}" if alert.cure else ""
    return f"{alert.proplet} {alert.what}{since}{cause}{fix}"
