"""Tables for tests of uploads."""

import random

BYTES = {"Content-Type": "application/octet-stream"}


def fruit_table(rows: int) -> bytes:
    """Pears are heavy and mostly green, apples light and mostly red; some were not weighed."""
    rng, lines = random.Random(0), ["weight,colour,kind"]
    for at in range(rows):
        kind, grams, colours = ("pear", 200, "gggr") if at % 2 else ("apple", 120, "rrrg")
        weight = "" if at % 17 == 5 else f"{rng.gauss(grams, 10):.1f}"
        lines.append(f"{weight},{ {'g': 'green', 'r': 'red'}[rng.choice(colours)] },{kind}")
    return "\n".join(lines).encode()
