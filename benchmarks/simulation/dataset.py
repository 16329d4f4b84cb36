"""The location of Fashion-MNIST, from its Debian package."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]


def fashion_mnist_folder() -> Path:
    """Return the folder with the dataset's files, which the examples' loader downloads once."""
    cache = ROOT / "build" / "packages"
    code = "import sys, images.data; images.data.fashion_mnist(sys.argv[1])"
    subprocess.run([sys.executable, "-c", code, cache], cwd=ROOT / "examples", check=True)
    return next((cache / "dataset-fashion-mnist").rglob("t10k-images*.gz")).parent
