"""The task side's directories, and the words and packages that it must not use."""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
FOLDERS: Final = (
    "libs/protocol",
    "libs/chassis",
    "libs/tasks",
    "manager",
    "proplet",
    "ios-bridge",
    "sum-server",
)
MEMBERS: Final = ("roost-protocol", "roost-chassis", "roost-tasks", "roost-manager",
                  "roost-proplet", "roost-ios-bridge", "roost-sum-server")  # fmt: skip
WORDS: Final = re.compile(
    r"federat|fed_?avg|quorum|gradient|epoch|participant|num_?samples|hyper_?param|training"
    r"|aggregat|(?<![a-z])fl/|fml/|\bfl\b|\bml\b|neural|weights|learning",
    re.IGNORECASE,
)
EXCEPTION_WORDS: Final = re.compile(r"(?i)hugging|\bHF_|torch|tensorflow|predict|coordinator")
"""Words that only the files listed on the architecture page may use."""
SUFFIXES: Final = frozenset({".py", ".toml", ".md", ".json", ".txt", ".cfg", ".typed", ".pyi"})
SKIPPED: Final = frozenset({"__pycache__", "node_modules"})
LEARNING_PACKAGES: Final = frozenset(
    {
        "numpy", "scipy", "pandas", "scikit-learn", "torch", "tensorflow", "keras", "jax", "flax",
        "onnx", "onnxruntime", "safetensors", "msgpack", "ml-dtypes", "flwr", "nvflare", "xgboost",
        "lightgbm", "transformers", "polars", "pyarrow",
        "roost-round-protocol", "roost-coordinator", "roost-model-server", "roost-client-wasm",
        "roost-train", "roost-client-sdk", "roost-site", "roost-dashboard", "roost-cli",
        "roost-data", "roost-stats", "roost-hierarchy", "roost-supervisor", "roost-doctor",
        "roost-simulation", "roost-kafka", "roost-models",
    }
)  # fmt: skip


def find_learning_words(root: Path, words: re.Pattern[str] = WORDS) -> Iterator[str]:
    """Yield ``file:line: text`` for each learning word in the task side's names and contents."""
    for folder in FOLDERS:
        for path in sorted((root / folder).rglob("*")):
            if SKIPPED & set(path.parts) or path.is_dir() or path.suffix not in SUFFIXES:
                continue
            place = path.relative_to(root)
            if words.search(str(place)):
                yield f"{place}: its name"
            for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
                if words.search(line):
                    yield f"{place}:{number}: {line.strip()}"


def locked_closure(lock: Path, package: str) -> set[str]:
    """Return the names of a package and all it needs, over all platforms and extras, by uv.lock.

    Args:
        lock: The lock file.
        package: Where to begin.
    """
    packages = tomllib.loads(lock.read_text(encoding="utf-8"))["package"]
    needs: dict[str, set[str]] = {}
    for each in packages:
        found = needs.setdefault(each["name"], set())
        found.update(one["name"] for one in each.get("dependencies", ()))
        for extra in each.get("optional-dependencies", {}).values():
            found.update(one["name"] for one in extra)
    seen: set[str] = set()
    pending = [package]
    while pending:
        name = pending.pop()
        if name not in seen:
            seen.add(name)
            pending.extend(needs[name])
    return seen
