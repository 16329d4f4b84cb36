"""Human-readable formatting of counts and sizes."""

from typing import Final

_UNITS: Final = ("KB", "MB", "GB", "TB")
_THOUSAND: Final = 1000
_ONE_DECIMAL_BELOW: Final = 9.95


def format_count(number: int, what: str) -> str:
    """Format a count with its noun, pluralized if needed, such as `1 day`."""
    return f"{number:,} {what}{'' if number == 1 else 's'}"


def format_size(count: int) -> str:
    """Format a byte count, such as `3.3 MB`, where 1 KB is 1,000 bytes."""
    if count < _THOUSAND:
        return format_count(count, "byte")
    power = min(len(_UNITS), (len(str(count)) - 1) // 3)
    scaled = count / _THOUSAND**power
    return f"{scaled:.{int(scaled < _ONE_DECIMAL_BELOW)}f} {_UNITS[power - 1]}"
