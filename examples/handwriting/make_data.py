"""Write the PyTorch tutorial's data: a third of the demo's digits for you and for two devices."""

from pathlib import Path

import numpy as np
from roost.client.digits import load_digits

FOLDERS = ("digits/data", "north-scans", "south-scans")
TEST_IMAGES = 120

digits = load_digits()
rows = np.random.default_rng(0).permutation(np.column_stack([digits.y, digits.x]))
for folder, share in zip(map(Path, FOLDERS), np.array_split(rows, len(FOLDERS)), strict=True):
    folder.mkdir(parents=True, exist_ok=True)
    test, train = np.split(share, [TEST_IMAGES])
    np.savetxt(folder / "train.csv", train, fmt="%g", delimiter=",")
    np.savetxt(folder / "test.csv", test, fmt="%g", delimiter=",")
    print(f"{folder}: {len(train)} training and {len(test)} test images")
