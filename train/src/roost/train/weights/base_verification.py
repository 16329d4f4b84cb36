"""Verification that the model file of a task is the round's base model (UPDATE-026)."""

import hashlib
from collections.abc import Mapping

from roost.train.errors import ModelMismatchError
from roost.train.weights.dtypes import BF16
from roost.train.weights.tensors import Views

_FIX = "restart the proplet and the script on this device, and repeat the round"


def verify_base(tensors: Views, metadata: Mapping[str, str], uri: str) -> str:
    """Check a loaded model against its label, and return its digest (MODEL-003).

    Raises:
        ModelMismatchError: If the file is another version than `uri`, or is damaged.
    """
    version, labelled = metadata.get("version", ""), metadata.get("digest", "")
    if version.isdecimal() and uri:
        loaded = f"{metadata.get('name', 'global_model')}_v{int(version)}"
        if loaded != uri.rpartition("/")[2]:
            raise ModelMismatchError(f"the round needs {uri}, but its file is {loaded}; {_FIX}")
    digest = loaded_digest(tensors, metadata)
    if labelled and digest != labelled:
        raise ModelMismatchError(
            f"the file of {uri} is damaged: its digest is {digest:.12}, not {labelled:.12}; {_FIX}"
        )
    return digest


def loaded_digest(tensors: Views, metadata: Mapping[str, str]) -> str:
    """Return the digest of a loaded model's tensors.

    A quantized copy has other values than its version, so it yields the digest in its label, or an
    empty string if it has none.
    """
    if any(f"scale.{name}" in metadata for name in tensors):
        return metadata.get("digest", "")
    sha = hashlib.sha256()
    for name in sorted(tensors):
        tensor = tensors[name]
        dtype = "BF16" if tensor.dtype == BF16 else tensor.dtype.str
        sha.update(f"{name}\0{dtype}\0{','.join(map(str, tensor.shape))}\0".encode())
        for block in tensor.blocks():
            sha.update(block.view("u1").data)
    return sha.hexdigest()
