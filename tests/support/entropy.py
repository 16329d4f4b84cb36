"""A seeded stand-in for the system's entropy, so that secret noise is the same in every run.

`tests/conftest.py` seeds it for each test. It reaches the training guest in
`tests.client_wasm.runner`, and `roost.train` in `tests/train`, but no other process.
"""

import random
from types import SimpleNamespace

ENTROPY = random.Random(0)

SEEDED_OS = SimpleNamespace(urandom=ENTROPY.randbytes)
"""A replacement for a module's `os`, if the module uses only `os.urandom`."""
SEEDED_SECRETS = SimpleNamespace(
    SystemRandom=lambda: ENTROPY,
    randbelow=ENTROPY.randrange,
    randbits=ENTROPY.getrandbits,
    token_bytes=ENTROPY.randbytes,
)
"""A replacement for a module's `secrets`."""
