"""Which line of a program's standard error says why it failed.

It is seldom the last one: a progress bar draws itself once more, libraries warn while they are
unloaded, and a traceback may be followed by others that did no harm.
"""

import re
from typing import Final

__all__ = ["complaint", "panic", "readable"]

_COLOURS: Final = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
# As tqdm draws it, with and without a known end; Python's traceback may begin in the same line.
_BAR: Final = re.compile(r"[^\r\n]*?(?:\d+%\|[^\r\n]*?\| *\S+/\S+|\b\d+\S*it) \[[^\]\r\n]*\]")
_WARNING: Final = re.compile(
    r"^(?:\S[^\n]*:\d+: (?:\w+\.)*\w*Warning: [^\n]*(?:\n[ \t]+[^\n]*)?"  # and its line
    r"|(?:\[rank\d+\]:)?\[?[IW]\d{4} [^\n]*)$",  # of a library in C++
    re.MULTILINE,
)
_TRACEBACK: Final = "Traceback (most recent call last):"
_HARMLESS: Final = ("Exception ignored ", "Exception in thread ", "Error in atexit")
_CRASH: Final = "Fatal Python error: "
_GROUP: Final = "  + Exception Group Traceback"
# Rust has the text on the next line; before 1.73 it was on the same one.
_RUST_PANIC: Final = re.compile(
    r"^thread '.*' (?:\(\d+\) )?(panicked at .*?(?::\n.*)?)$", re.MULTILINE
)
# Go and Zig print a stack trace after it.
_PANIC: Final = re.compile(r"^(?:thread \d+ )?(panic: .*|fatal error: .*(?=\n\n))", re.MULTILINE)
_IN_GROUP: Final = re.compile(r"^\s*\| ")


def readable(stderr: str) -> str:
    """Return standard error as a person saw it at the end, without progress bars and colours."""
    plain = _BAR.sub("", _COLOURS.sub("", stderr.replace("\r\n", "\n")))
    lines = (line.rstrip().rpartition("\r")[2] for line in plain.split("\n"))
    kept: list[str] = []
    for line in lines:
        if line or (kept and kept[-1]):
            kept.append(line)
    return "\n".join(kept).strip("\n")


def complaint(stderr: str) -> str:
    """Return the line that says why a program failed, or nothing if there is none.

    Of Python's exceptions that is the one that ended the program, with its message; those of a
    group come with it.
    """
    text = readable(stderr)
    lines = text.split("\n")
    begins = [at for at, line in enumerate(lines) if _TRACEBACK in line]
    harmless = [at for at in begins if lines[max(at - 1, 0)].startswith(_HARMLESS)]
    fatal = [at for at in begins if at not in harmless]
    groups = [at for at in fatal if lines[at].startswith(_GROUP)]
    if groups and lines[fatal[-1]].startswith(" "):  # not chained to another one after it
        return _group(lines[groups[-1] + 1 :])
    if crash := next((line for line in lines if line.startswith(_CRASH)), ""):
        return crash
    if fatal and (said := _exception(lines[fatal[-1] + 1 :])):
        return said
    if panicked := panic(text):
        return panicked
    if harmless and (before := complaint("\n".join(lines[: harmless[0] - 1]))):
        return before
    rest = [line for line in _WARNING.sub("", text).split("\n") if line.strip()]
    outer = [line for line in rest if not line[0].isspace()]
    return (outer or rest or [""])[-1].strip()


def panic(stderr: str) -> str:
    """Return the message of a Rust, Go or Zig panic in one line; empty if there was none."""
    found = _RUST_PANIC.search(stderr) or _PANIC.search(stderr)
    return "" if found is None else " ".join(found[1].split())


def _exception(lines: list[str]) -> str:
    """Return the first line after the calls; with the next one, if it only announces that."""
    outer = [at for at, line in enumerate(lines) if line and not line[0].isspace()]
    if not outer:
        return ""  # cut off
    said = lines[outer[0]]
    more = next(filter(None, lines[outer[0] + 1 :]), "")
    return f"{said} {more.strip()}" if said.endswith(":") and more else said


def _group(lines: list[str]) -> str:
    """Return the group's own line, and one for each exception in it."""
    texts = [_IN_GROUP.sub("", line) for line in lines if _IN_GROUP.match(line)]
    named = [text for text in texts if text and not text[0].isspace() and _TRACEBACK not in text]
    return ": ".join(filter(None, (named[0], "; ".join(named[1:])))) if named else ""
