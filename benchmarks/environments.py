"""Virtual environments for packages that only benchmarks need."""

import subprocess
import sys
import sysconfig
from pathlib import Path


def create_environment(venv: Path, requirement: str) -> None:
    """Create an environment if it is missing. It can also import this one's PyTorch and Roost."""
    done = venv / "complete"
    if done.exists():
        return
    subprocess.run([sys.executable, "-m", "venv", "--clear", venv], check=True)
    subprocess.run([venv / "bin/pip", "install", "--quiet", requirement], check=True)
    packages = next(venv.glob("lib/python3*/site-packages"))
    parent = sysconfig.get_path("purelib")
    (packages / "roost-environment.pth").write_text(f"import site; site.addsitedir({parent!r})\n")
    done.touch()
