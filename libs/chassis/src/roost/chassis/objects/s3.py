"""The object store client for the S3 API. Only this module imports botocore."""

import base64
import hashlib
import io
import os
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from typing import Any, BinaryIO, Final

import botocore.session
from botocore import exceptions
from botocore.config import Config
from roost.chassis.objects.port import (
    Checksum,
    ObjectMissingError,
    ObjectStoreError,
    ObjectStoreRefusedError,
    ObjectStoreUnavailableError,
)

PART_BYTES: Final = 8 * 1024**2
"""The size of the parts of a multipart upload, and the largest object sent in one request."""
_MAX_PARTS: Final = 10_000
_PARTS_IN_MEMORY: Final = 4
_PART_RETRY_DELAYS_S: Final = (0.5, 1.0, 2.0, 4.0)
_BLOCK_BYTES: Final = 256 * 1024
_CLOUD_CREDENTIAL_PROVIDERS: Final = ("iam-role", "container-role")
_TEMPORARY_CODES: Final = ("RequestTimeout", "BadDigest", "IncompleteBody", "OperationAborted")
_CREDENTIALS: Final = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_REGION_FIX: Final = "set the bucket's region with ?region= in ROOST_BLOB_URL"
_FIXES: Final = {
    "VirtualHostDomainRequired": "add addressing=virtual to the options of ROOST_BLOB_URL",
    "NoSuchBucket": "create the bucket, or correct its name in ROOST_BLOB_URL",
    "AccessDenied": f"check {_CREDENTIALS}, and allow them to list, read, write and delete objects",
    "InvalidAccessKeyId": f"check {_CREDENTIALS}",
    "SignatureDoesNotMatch": f"check {_CREDENTIALS}",
    "ExpiredToken": "renew AWS_SESSION_TOKEN",
    "RequestTimeTooSkewed": "correct this machine's clock",
    "AuthorizationHeaderMalformed": _REGION_FIX,
    "PermanentRedirect": _REGION_FIX,
}


class _BusyError(ObjectStoreUnavailableError):
    """The store is reachable, but responded with a temporary error."""


def _checked_body(content: bytes) -> dict[str, Any]:
    """Return the arguments that upload content with its checksum, which Object Lock requires."""
    digest = hashlib.md5(content, usedforsecurity=False).digest()
    return {"Body": content, "ContentMD5": base64.b64encode(digest).decode()}


class S3Store:
    """An implementation of `roost.chassis.objects.port.ObjectStore`."""

    def __init__(
        self,
        bucket: str,
        prefix: str,
        location: str,
        endpoint: str | None,
        region: str | None,
        addressing: str | None = None,
    ) -> None:
        """Create the client. The arguments are those of `roost.chassis.objects.url.BlobUrl`."""
        self.location = location
        self._bucket, self._prefix = bucket, f"{prefix}/" if prefix else ""
        self._name = f"the object store {location}" + (f" at {endpoint}" if endpoint else "")
        self._part_slots = threading.Semaphore(_PARTS_IN_MEMORY)
        config = Config(
            connect_timeout=3,
            read_timeout=15,
            retries={"mode": "standard", "total_max_attempts": 2},
            max_pool_connections=32,
            # Many compatible stores reject the checksum trailers that are now the default.
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
            s3={"addressing_style": addressing or ("path" if endpoint else "auto")},
        )
        with self._translating_errors():
            session = botocore.session.get_session()
            if endpoint is not None:  # A cloud machine's role means nothing to another server.
                for provider in _CLOUD_CREDENTIAL_PROVIDERS:
                    session.get_component("credential_provider").remove(provider)
            self._client = session.create_client(
                "s3", region_name=region, endpoint_url=endpoint, config=config
            )

    def put(self, key: str, source: BinaryIO) -> Checksum:
        """Store the content of a seekable file. The object appears atomically."""
        size = source.seek(0, os.SEEK_END)
        source.seek(0)
        if size > PART_BYTES:
            return self._put_parts(key, source, max(PART_BYTES, -(-size // _MAX_PARTS)))
        content = source.read()
        self._call("put_object", key, **_checked_body(content))
        return Checksum(len(content), hashlib.sha256(content).hexdigest())

    def _put_parts(self, key: str, source: BinaryIO, part_bytes: int) -> Checksum:
        upload_id = self._call("create_multipart_upload", key)["UploadId"]
        digest, parts = hashlib.sha256(), list[dict[str, Any]]()

        def send_next_part() -> bool:
            if not (content := source.read(part_bytes)):
                return False
            digest.update(content)
            number = len(parts) + 1
            reply = self._upload_part(
                key, UploadId=upload_id, PartNumber=number, **_checked_body(content)
            )
            parts.append({"PartNumber": number, "ETag": reply["ETag"]})
            return True

        try:
            has_more = True
            while has_more:
                with self._part_slots:
                    has_more = send_next_part()
            listing = {"Parts": parts}
            self._call(
                "complete_multipart_upload", key, UploadId=upload_id, MultipartUpload=listing
            )
        except (ObjectStoreError, OSError):
            with suppress(ObjectStoreError):
                self.abort_upload(key, upload_id)
            raise
        return Checksum(source.tell(), digest.hexdigest())

    def _upload_part(self, key: str, **arguments: Any) -> Any:
        """Upload a part, backing off while the store is busy: a failure discards all parts."""
        for delay_s in _PART_RETRY_DELAYS_S:
            with suppress(_BusyError):
                return self._call("upload_part", key, **arguments)
            time.sleep(delay_s)
        return self._call("upload_part", key, **arguments)

    def get(self, key: str, target: BinaryIO) -> Checksum:
        """Write an object's content to a file, or raise `ObjectMissingError`."""
        digest, size = hashlib.sha256(), 0
        with closing(self._call("get_object", key)["Body"]) as body:
            while True:
                with self._translating_errors():
                    block = body.read(_BLOCK_BYTES)
                if not block:
                    return Checksum(size, digest.hexdigest())
                digest.update(block)
                size += len(block)
                target.write(block)

    def delete(self, key: str) -> None:
        """Delete an object, if it exists."""
        with suppress(ObjectMissingError):
            self._call("delete_object", key)

    def keys(self, prefix: str) -> Iterator[str]:
        """Yield the keys that start with a prefix."""
        for entry in self._list("list_objects_v2", "Contents", prefix):
            yield entry["Key"].removeprefix(self._prefix)

    def unfinished_uploads(self, prefix: str) -> Iterator[tuple[str, str]]:
        """Yield the key and upload ID of each incomplete multipart upload below a prefix."""
        try:
            for entry in self._list("list_multipart_uploads", "Uploads", prefix):
                yield entry["Key"].removeprefix(self._prefix), entry["UploadId"]
        except ObjectStoreRefusedError:
            raise ObjectStoreRefusedError(
                f"{self._name} refused to list unfinished uploads, so they are never deleted: "
                "allow s3:ListBucketMultipartUploads"
            ) from None

    def abort_upload(self, key: str, upload_id: str) -> None:
        """Delete the parts of an incomplete multipart upload, if it exists."""
        with suppress(ObjectMissingError):
            self._call("abort_multipart_upload", key, UploadId=upload_id)

    def check(self, key: str) -> None:
        """Check that the bucket exists, and that a scratch key can be written, read and deleted."""
        # List first, because some servers create a missing bucket on the first write.
        with self._translating_errors():
            self._client.list_objects_v2(Bucket=self._bucket, Prefix=self._prefix + key, MaxKeys=1)
        self.put(key, io.BytesIO(b"roost"))
        with suppress(ObjectMissingError):  # Another machine's check may have deleted it.
            self.get(key, io.BytesIO())
        self.delete(key)

    def _call(self, operation: str, key: str, **arguments: Any) -> Any:
        with self._translating_errors(key):
            request = getattr(self._client, operation)
            return request(Bucket=self._bucket, Key=self._prefix + key, **arguments)

    def _list(self, operation: str, field: str, prefix: str) -> Iterator[Any]:
        with self._translating_errors():
            paginator = self._client.get_paginator(operation)
            for page in paginator.paginate(Bucket=self._bucket, Prefix=self._prefix + prefix):
                yield from page.get(field, ())

    @contextmanager
    def _translating_errors(self, key: str = "") -> Iterator[None]:
        """Convert botocore's exceptions. Their text is dropped, since it may quote credentials."""
        try:
            yield
        except exceptions.ClientError as error:
            raise self._translate_response(error.response, key) from None
        except (exceptions.NoCredentialsError, exceptions.PartialCredentialsError):
            raise ObjectStoreRefusedError(
                f"there are no credentials for {self._name}: set {_CREDENTIALS}"
            ) from None
        except exceptions.SSLError:
            raise ObjectStoreUnavailableError(
                f"cannot establish TLS with {self._name}: check that the endpoint serves HTTPS, "
                "and set AWS_CA_BUNDLE if its certificate is from a private CA"
            ) from None
        except (exceptions.ProfileNotFound, exceptions.ConfigParseError, ValueError) as error:
            raise ObjectStoreRefusedError(
                f"cannot use {self._name} ({type(error).__name__}): check ROOST_BLOB_URL, the "
                "AWS_* variables and the files in ~/.aws"
            ) from None
        except Exception as error:  # noqa: BLE001 - also urllib3's and the XML parser's errors
            raise self._unavailable(type(error).__name__) from None

    def _translate_response(self, response: Any, key: str) -> ObjectStoreError:
        status = response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        code = str(response.get("Error", {}).get("Code", ""))
        code = code if code.isalnum() and not code.isdigit() else f"HTTP {status}"
        if code in ("NoSuchKey", "NoSuchUpload"):
            return ObjectMissingError(f"{self.location}/{key} does not exist")
        is_refusal = HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.INTERNAL_SERVER_ERROR
        is_refusal |= status == HTTPStatus.NOT_IMPLEMENTED
        is_busy = status in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
        if not is_refusal or is_busy or code in _TEMPORARY_CODES:
            return _BusyError(str(self._unavailable(code)))
        fix = _FIXES.get(code, "check ROOST_BLOB_URL, and that its endpoint is an S3 server")
        if code == "InvalidRequest":  # Only the message tells its many causes apart.
            fix = repr(str(response["Error"].get("Message") or fix)[:300])
        return ObjectStoreRefusedError(f"{self._name} rejected a request ({code}): {fix}")

    def _unavailable(self, cause: str) -> ObjectStoreUnavailableError:
        return ObjectStoreUnavailableError(
            f"{self._name} is unavailable ({cause}): check that it is running and reachable"
        )
