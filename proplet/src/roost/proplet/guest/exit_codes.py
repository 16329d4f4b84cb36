"""Formats exit codes, including the NTSTATUS values that Windows reports for a crash."""

from typing import Final

_FIRST_NTSTATUS: Final = 0x40000000
_NTSTATUS_NAMES: Final = {
    0x80000003: "breakpoint",
    0xC0000005: "access violation",
    0xC0000017: "out of memory",
    0xC000001D: "illegal instruction",
    0xC000007B: "a DLL is corrupt or built for another architecture",
    0xC0000094: "integer division by zero",
    0xC00000FD: "stack overflow",
    0xC0000135: "a required DLL was not found",
    0xC0000139: "a DLL lacks a required function",
    0xC000013A: "terminated by Ctrl-C",
    0xC0000142: "a DLL failed to initialize",
    0xC0000374: "heap corruption",
    0xC0000409: "abort or stack buffer overrun",
}


def format_exit_code(code: int | None) -> str:
    """Return an NTSTATUS in hexadecimal, with its meaning if known; any other code in decimal."""
    if code is None or code < _FIRST_NTSTATUS:
        return str(code)
    name = _NTSTATUS_NAMES.get(code)
    return f"0x{code:08X} ({name})" if name else f"0x{code:08X}"
