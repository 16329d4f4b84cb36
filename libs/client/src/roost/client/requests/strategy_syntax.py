"""The text form of an aggregation strategy, such as `fedadam:lr=0.02`."""

import json
from typing import Any

from roost.client.errors import UsageError


def parse_strategy(text: str) -> dict[str, Any]:
    """Parse `NAME` or `NAME:SETTING=NUMBER,…` into a request's strategy fields.

    Raises:
        UsageError: If the name is not lowercase, or a setting is malformed.
    """
    name, colon, rest = text.partition(":")
    if name != name.lower():
        raise UsageError(
            f"--strategy {text}: strategy names are lowercase; write {name.lower()!r}, not {name!r}"
        )
    settings: dict[str, object] = {}
    for item in rest.split(",") if colon else ():
        setting, _, number = (part.strip() for part in item.partition("="))
        try:
            settings[setting] = json.loads(number)
        except ValueError:
            raise UsageError(
                f"--strategy {text}: invalid setting {item!r}; expected NAME:SETTING=NUMBER,…, "
                "such as fedadam:lr=0.02,tau=0.01"
            ) from None
    return {"strategy": name, "strategy_settings": settings or None}
