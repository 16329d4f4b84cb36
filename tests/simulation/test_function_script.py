"""A generated script computes what its function computes in the caller's process (PROG-094)."""

import runpy
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
from roost.client.errors import UsageError
from roost.simulation.file_sets import write_files
from roost.simulation.function_script import function_sources
from roost.simulation.session_state import changed_constants

HEADER = """
import collections, dataclasses, enum, threading
import numpy as np

class Config:
    lr = 1
    class Model:
        width = 1
    def size(self): return 1
"""
SESSIONS = {
    "NumPy class attribute": "Config.lr = np.float64(7)\ndef value(): return Config.lr",
    "function attribute": "Config.lr = abs\ndef value(): return Config.lr(-7)",
    "nested class": "Config.Model.width = 7\ndef value(): return Config.Model.width",
    "replaced method": """
def size(self): return 7
Config.size = size
def value(): return Config().size()
""",
    "method replaced by a decorator": """
def patch(method): setattr(Config, method.__name__, method)
@patch
def size(self): return 7
def value(): return Config().size()
""",
    "attributes that only their source can create": """
def logged(method):
    def wrapper(self): return method(self)
    return wrapper
class Level(enum.Enum):
    HIGH = 4
class Trainer:
    lock, level = threading.Lock(), Level.HIGH
    steps = [lambda: 1]
    @logged
    def fit(self): return 1
    @logged
    def test(self): return 1
def value(): return Trainer.level.value + Trainer.steps[0]() + Trainer().fit() + Trainer().test()
""",
    "objects as defaults": """
rate = np.float64(3)
@dataclasses.dataclass
class Options:
    lr: float = rate
options, rate = Options(), np.float64(100)
def read(source=options): return source.lr
def value():
    options.lr += 1
    return read() + Options().lr
""",
    "shared dictionary": """
options = {"lr": 1}
nested = {"options": options}
def read(source=options): return source["lr"]
def value():
    options["lr"] = 3.5
    return read() + nested["options"]["lr"]
""",
    "array view": """
data = np.ones((40, 40), order="F")
train = data[30:2:-2, 1:]
def value():
    data[28, 1] = 7
    return train[1, 0]
""",
    "registry": """
MODELS = {}
def register(function):
    MODELS[function.__name__] = function
    return function
@register
def small(): return 7
def value(): return MODELS["small"]()
""",
    "registry of subclasses": """
class Base:
    kinds = []
    def __init_subclass__(cls): Base.kinds.append(cls)
class Small(Base): size = 7
def value(): return sum(kind.size for kind in Base.kinds)
""",
    "lookup by name": """
LR, NAME = 6, "Config"
def value(): return globals().get("LR", 1) + eval(NAME).lr
""",
    "named tuple": """
Pair = collections.namedtuple("Pair", "a b", defaults=[4])
pair = Pair(3)
def value(): return pair.a + Pair(0).b
""",
}


def generated_value(code: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> object:
    """Run code as a module, and return the result of `value` in its generated script."""
    monkeypatch.setitem(sys.modules, "session", module := ModuleType("session"))
    module.__file__ = str(file := folder / "session.py")
    file.write_text(HEADER + code)
    exec(compile(file.read_text(), file, "exec"), vars(module))
    _, sources = function_sources(module.value)
    write_files(folder / "script", sources.files)
    return runpy.run_path(str(folder / "script" / sources.entry))["value"]()


@pytest.mark.parametrize("case", SESSIONS)
def test_current_state_is_carried(
    case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert generated_value(SESSIONS[case], tmp_path, monkeypatch) == 7


@pytest.mark.parametrize("name", ["size", "lr"])
def test_assigned_lambda_is_rejected(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = f"Config.{name} = lambda self: 7\ndef value(): return Config()"
    with pytest.raises(UsageError, match=f"cannot save Config.{name}"):
        generated_value(code, tmp_path, monkeypatch)


def test_changes_inside_an_imported_module_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    module = SimpleNamespace(Config=SimpleNamespace(lr=2, epochs=1), OPTIONS={"mu": 2, "b": 1})
    monkeypatch.setitem(sys.modules, "config", module)
    source = b"class Config:\n lr: float = 1\n epochs = 1\nOPTIONS = {'mu': -1, 'b': 1, 'c': f()}"
    names = [warning.split()[0] for warning in changed_constants({"config.py": source})]
    assert sorted(names) == ["config.Config.lr", "config.OPTIONS['mu']"]
