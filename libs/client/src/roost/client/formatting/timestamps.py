"""Parsing and formatting the timestamps in messages, without reading the clock."""

from datetime import datetime


def unix_seconds(moment: str) -> float:
    """Convert a timestamp such as 2026-01-06T02:00:00+00:00 to Unix seconds."""
    return datetime.fromisoformat(moment).timestamp()


def format_local_time(moment: str) -> str:
    """Format a message's timestamp in the local time zone."""
    return f"{datetime.fromisoformat(moment).astimezone():%Y-%m-%d %H:%M:%S}"
