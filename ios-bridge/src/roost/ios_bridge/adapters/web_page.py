"""Serves the phone web app: static files, loaded once, under a strict Content Security Policy."""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

FOLDER: Final = Path(__file__).parents[1] / "page"
"""Output directory of the ``web/phone`` build."""

TYPES: Final[Mapping[str, str]] = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".ico": "image/x-icon",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
    ".wasm": "application/wasm",
    ".webmanifest": "application/manifest+json",
}
"""Media types by file suffix. Files with other suffixes are not served."""

_POLICY: Final = (
    "default-src 'none'",
    "worker-src blob:",
    "child-src blob:",  # Safari 15.4 has no worker-src
    "frame-src 'none'",
    "style-src 'self'",
    "img-src 'self' data: blob:",
    "manifest-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
)
_SCRIPTS: Final = "script-src 'self' 'wasm-unsafe-eval'"
_SAFARI_16_OR_LATER: Final = re.compile(r"(Version/|OS )(1[6-9]|[2-9]\d)[._]")
_HOST: Final = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?")
_NOT_BUILT: Final = (
    "This package was built without the phone web app. Run `npm ci && npm run build` in "
    "web, then restart the bridge."
)


@dataclass(frozen=True, slots=True)
class PageFile:
    """A static file of the web app.

    Attributes:
        content: File contents.
        kind: Media type.
        etag: SHA-256 digest of the contents, in double quotes.
    """

    content: bytes
    kind: str
    etag: str


@dataclass(frozen=True)
class StaticApp:
    """The web app's files, keyed by URL path. No other file on disk can be requested.

    Attributes:
        folder: Directory to load the files from. It need not exist.
    """

    folder: Path = FOLDER
    files: Mapping[str, PageFile] = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "files", _read(self.folder))

    async def serve(self, request: Request) -> Response:
        """Respond with the requested file, or with 404 if there is none."""
        path = request.path_params.get("path", "") or "index.html"
        file = self.files.get(path)
        if file is None:
            message = f"Not found: {path!r:.80}" if self.files else _NOT_BUILT
            return PlainTextResponse(message, 404, security_headers(request))
        headers = {**security_headers(request), "etag": file.etag, "cache-control": "no-cache"}
        if file.etag in request.headers.get("if-none-match", ""):
            return Response(status_code=304, headers=headers)
        return Response(file.content, headers={**headers, "content-type": file.kind})


def security_headers(request: Request) -> dict[str, str]:
    """Return security headers that restrict a page to loading from and connecting to this origin.

    Only recent browsers apply ``'self'`` to WebSockets, so the request's host is listed as well.
    Safari 15 compiles WebAssembly only with ``'unsafe-eval'``, and the inlined Worker inherits the
    page's policy. Only WebKit browsers that do not report a later version get that exception.
    """
    agent = request.headers.get("user-agent", "")
    is_old = "AppleWebKit/605" in agent and not _SAFARI_16_OR_LATER.search(agent)
    scripts = f"{_SCRIPTS} 'unsafe-eval'" if is_old else _SCRIPTS
    host = request.headers.get("host", "")
    # Old versions may not match 'self' in a Worker with a blob: URL.
    schemes = ("ws", "wss", "http", "https") if is_old else ("ws", "wss")
    hosts = "".join(f" {scheme}://{host}" for scheme in schemes if _HOST.fullmatch(host))
    return {
        "content-security-policy": "; ".join([*_POLICY, scripts, f"connect-src 'self'{hosts}"]),
        "vary": "user-agent",
        "x-content-type-options": "nosniff",
        "referrer-policy": "no-referrer",
        "cross-origin-resource-policy": "same-origin",
    }


def _read(folder: Path) -> dict[str, PageFile]:
    files = {}
    for path in sorted(folder.rglob("*")):
        media_type = TYPES.get(path.suffix)
        if media_type is not None and path.is_file() and not path.is_symlink():
            content = path.read_bytes()
            etag = f'"{hashlib.sha256(content).hexdigest()}"'
            files[path.relative_to(folder).as_posix()] = PageFile(content, media_type, etag)
    return files
