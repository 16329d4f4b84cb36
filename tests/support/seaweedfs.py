"""A real S3 server (SeaweedFS) for tests.

Use the `s3_server` fixture, which starts one server per test session, and `s3_bucket`, a new bucket
whose credentials are in the environment. Import both in a `conftest.py` or a test module.
"""

import atexit
import itertools
import json
import shutil
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.programs import require_program
from tests.support.waiting import DEADLINE_S, wait_until

ACCESS_KEY = "roost-test-key"
SECRET_KEY = "roost-test-secret-0123456789"
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    # No lookup of credentials at a cloud metadata address, or in the user's own files.
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": "/dev/null",
    "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
}
"""The variables that a process needs besides ``ROOST_BLOB_URL``."""
_WARM_UP_S = 15.0
"""A new master waits this long for volume servers, and may block any write until then."""


class SeaweedFS:
    """A server that can be killed and restarted with its data.

    Only the S3 port listens on `host`; the internal ports listen on loopback. `launcher` is a
    command prefix, such as ``ip netns exec NAME``. `port` is the S3 port; None chooses a free one.
    """

    def __init__(
        self,
        folder: Path,
        host: str = "127.0.0.1",
        launcher: Sequence[str] = (),
        *,
        port: int | None = None,
    ) -> None:
        self._weed = require_program("weed")
        pytest.importorskip("botocore", reason="SKIPPED LOUDLY: botocore is not installed")
        self.folder, self.host, self._launcher = folder, host, launcher
        self._ports = {name: free_port(1) for name in ("master", "volume", "filer", "s3")}
        self.port = self._ports["s3"] = port or self._ports["s3"]
        self.process: Process[bytes] | None = None
        self._numbers = itertools.count()

    @property
    def endpoint(self) -> str:
        """The URL of the S3 API."""
        return f"http://{self.host}:{self.port}"

    def start(self, *, wait: bool = True) -> None:
        """Start the server and, with `wait`, create the bucket `roost` once writes succeed."""
        credentials = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
        actions = ["Admin", "Read", "Write", "List"]
        identity = {"name": "roost", "credentials": credentials, "actions": actions}
        (self.folder / "data").mkdir(parents=True, exist_ok=True)
        (self.folder / "keys.json").write_text(json.dumps({"identities": [identity]}))
        command = [
            *self._launcher, self._weed, "server", "-dir=data", "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
            "-master.volumeSizeLimitMB=2000", "-volume.max=1000", "-volume.minFreeSpace=0",
            "-filer.localSocket=filer.sock", "-s3", f"-s3.ip.bind={self.host}",
            "-s3.port.iceberg=0", "-s3.config=keys.json", "-s3.localSocket=s3.sock",
        ]  # fmt: skip
        for name, port in self._ports.items():
            command += [f"-{name}.port={port}", f"-{name}.port.grpc={port + 1}"]
        with (self.folder / "weed.log").open("ab") as log:
            self.process = Process(command, cwd=self.folder, stdout=log, stderr=log)
        if wait:
            self._create_bucket("roost")

    def kill(self) -> None:
        """Stop the server as ``kill -9`` does."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(2 * DEADLINE_S)
            self.process = None

    def client(self) -> Any:
        """Return a botocore client with explicit credentials."""
        import botocore.config  # noqa: PLC0415
        import botocore.session  # noqa: PLC0415

        return botocore.session.get_session().create_client(
            "s3",
            region_name="us-east-1",
            endpoint_url=self.endpoint,
            aws_access_key_id=ACCESS_KEY,
            aws_secret_access_key=SECRET_KEY,
            config=botocore.config.Config(
                retries={"total_max_attempts": 1},
                request_checksum_calculation="when_required",
                defaults_mode="legacy",
                proxies={},
            ),
        )

    def _create_bucket(self, name: str) -> None:
        from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415

        self.s3, log = self.client(), self.folder / "weed.log"

        def is_writable() -> bool:
            assert self.process is not None
            assert self.process.poll() is None, log.read_text()[-4000:]
            with suppress(BotoCoreError, ClientError):
                with suppress(ClientError):  # After a restart, it exists.
                    self.s3.create_bucket(Bucket=name)
                self.s3.put_object(Bucket=name, Key="ready", Body=b"x")
                return True
            return False

        wait_until(
            is_writable,
            "SeaweedFS accepts an object",
            details=lambda: log.read_text()[-4000:],
            deadline_s=2 * DEADLINE_S,
        )
        warm_at = time.monotonic() + _WARM_UP_S
        while time.monotonic() < warm_at:
            self.s3.put_object(Bucket=name, Key="warm/up/ready", Body=b"x")
            time.sleep(0.5)

    def new_bucket(self) -> "Bucket":
        """Return an unused prefix. Real buckets are slow to create, since each has its volumes."""
        return Bucket(self, f"site{next(self._numbers)}")


@dataclass(frozen=True)
class Bucket:
    """One site's prefix in the server's bucket."""

    server: SeaweedFS
    prefix: str
    name: str = "roost"

    def url(self, *, endpoint: str | None = None, grace_s: int | None = None) -> str:
        """Return the value for ``ROOST_BLOB_URL``."""
        url = f"s3://{self.name}/{self.prefix}?endpoint={endpoint or self.server.endpoint}"
        return url if grace_s is None else f"{url}&grace_s={grace_s}"

    def environment(self, **options: Any) -> dict[str, str]:
        """Return the variables that make a service use this prefix. See `url` for the options."""
        return {**ENVIRONMENT, "ROOST_BLOB_URL": self.url(**options)}

    def sizes(self, below: str = "") -> dict[str, int]:
        """Return the size of each object by its key, which is relative to the prefix."""
        pages = self.server.s3.get_paginator("list_objects_v2").paginate(
            Bucket=self.name, Prefix=f"{self.prefix}/{below}"
        )
        entries = (entry for page in pages for entry in page.get("Contents", ()))
        return {entry["Key"].removeprefix(f"{self.prefix}/"): entry["Size"] for entry in entries}

    def write(self, key: str, content: bytes) -> None:
        """Create or overwrite an object."""
        self.server.s3.put_object(Bucket=self.name, Key=f"{self.prefix}/{key}", Body=content)

    def delete(self, key: str) -> None:
        """Delete an object."""
        self.server.s3.delete_object(Bucket=self.name, Key=f"{self.prefix}/{key}")


@cache
def shared_server() -> SeaweedFS:
    """Return this process's server, which is started on first use and stopped at exit."""
    require_program("weed")
    server = SeaweedFS(Path(tempfile.mkdtemp(prefix="roost-s3-")))
    atexit.register(shutil.rmtree, server.folder, ignore_errors=True)
    atexit.register(server.kill)
    server.start()
    return server


@pytest.fixture
def s3_server() -> SeaweedFS:
    """Return the session's server. A test that kills a server must start its own."""
    return shared_server()


@pytest.fixture
def s3_bucket(monkeypatch: pytest.MonkeyPatch) -> Bucket:
    """Return an empty prefix, and put its credentials (but not its URL) into the environment."""
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    for name in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_DEFAULTS_MODE"):
        monkeypatch.delenv(name, raising=False)
    return shared_server().new_bucket()
