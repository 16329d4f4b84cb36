"""Exported functions, a writable root and outbound HTTP."""

import base64
import hashlib
import io
import tarfile
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from roost.images.signature import ImageDigests, sign, signature_path, signature_to_base64
from roost.proplet.runtimes.http_grants import HttpGrants
from roost.protocol.task.report import FailureReason
from wasmtime import wat2wasm

from tests.proplet import guests
from tests.proplet.adapters.test_executor import ExecutorHarness
from tests.proplet.http_component import http_get

MODULE = """(module (memory 1) (global $ready (mut i32) (i32.const 0))
  (func (export "_initialize") (global.set $ready (i32.const 1)))
  (func (export "ready") (result i32) global.get $ready)
  (func (export "grow") (result i32) (memory.grow (i32.const 5000)))
  (func (export "div") (param i32 i32) (result i32) local.get 0 local.get 1 i32.div_s)
  (func (export "swap") (param i64 f64) (result f64 i64) local.get 1 local.get 0))"""
COMPONENT = """(component
  (core module $m (memory (export "memory") 1)
    (func (export "realloc") (param i32 i32 i32 i32) (result i32) i32.const 64)
    (func (export "pair") (param i32 i32) (result i32)
      (i32.store (i32.const 0) (local.get 0)) (i32.store (i32.const 4) (local.get 1)) i32.const 0))
  (core instance $i (instantiate $m))
  (alias core export $i "memory" (core memory $memory))
  (alias core export $i "realloc" (core func $realloc))
  (type $fields (record (field "x" u32) (field "y" s32))) (export $point "point" (type $fields))
  (func $echo (param "a" string) (result string) LIFT)
  (instance $api (export "echo" (func $echo))) (export "a:b/api@1.0.0" (instance $api))
  (func (export "bytes") (param "a" (list u8)) (result (list u8)) LIFT)
  (func (export "move") (param "a" $point) (result $point) LIFT)
  (func (export "maybe") (param "a" (option u32)) (result (option u32)) LIFT)
  (func (export "same") (param "a" bool) (param "b" u32) (result (result u32 (error u32))) LIFT)
  (func (export "mixed") (param "a" bool) (param "b" u32) (result (result u32 (error char))) LIFT)
)""".replace("LIFT", '(canon lift (core func $i "pair") (memory $memory) (realloc $realloc))')
IMAGES = {"module": MODULE, "component": COMPONENT}
RULE = '[[allow]]\nmount = "attic"\nimages = ["{}"]\ntopics = ["#"]\n'


@pytest.fixture
def bench(tmp_path, modules):
    return ExecutorHarness(tmp_path, modules)


def _call(bench, command, **fields):
    image, function, *args = command.split()
    wasm = bytes(wat2wasm(IMAGES[image]))
    return bench.outcome(bench.run_effect(wasm, invoke=function, args=args, **fields))


def _digest(wasm):
    return f"sha256:{hashlib.sha256(wasm).hexdigest()}"


@pytest.mark.parametrize(
    ("command", "printed"),
    [
        ("module div -84 2", "-42"),
        ("module ready", "1"),
        ("module grow", "-1"),  # The memory limit applies.
        ("module swap 9007199254740993 2", "[2.0, 9007199254740993]"),
        ("component echo Zoë", "Zoë"),
        ("component a:b/api#echo 007", "007"),
        ("component bytes [1,255]", "[1, 255]"),
        ('component move {"y":-2,"x":1}', '{"x": 1, "y": -2}'),
        ("component maybe null", "null"),
        ("component mixed false 65", "65"),
    ],
)
def test_function_prints_its_result(bench, command, printed):
    """GUEST-100, GUEST-101."""
    outcome = _call(bench, command)
    assert (outcome.reason, bench.stdout) == (None, printed + "\n"), outcome


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("module add", "no function named add; available: _initialize, ready"),
        ("module div 1", "div(i32, i32) takes 2 arguments, got 1"),
        ("module div 1 4294967296", "argument 2 of div(i32, i32): expected an integer"),
        ("module div 1 0", "divide by zero"),
        ("component bytes [256]", "from 0 to 255"),
        ("component same true 7", "exit code 1"),
        ("component mixed true 65", "exit code 1"),
    ],
)
def test_failed_call_names_the_cause(bench, command, message):
    assert message in _call(bench, command).message


def test_approving_a_guest_does_not_approve_its_other_functions(bench):
    """GUEST-102."""
    rules = bench.data / "mounts.toml"
    rules.write_text(RULE.format(_digest(wat2wasm(MODULE))))
    assert _call(bench, "module ready", mounts=["attic"]).reason is FailureReason.DATA_REFUSED
    rules.write_text(RULE.format("*"))
    assert _call(bench, "module ready", mounts=["attic"]).reason is None


def _archive(name, content=b"nested", kind=tarfile.REGTYPE):
    buffer, member = io.BytesIO(), tarfile.TarInfo(name)
    member.size, member.type = len(content), kind
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        archive.addfile(member, io.BytesIO(content))
    return {"name": "root.tar", "base64": base64.b64encode(buffer.getvalue()).decode()}


def test_root_is_a_fresh_writable_copy_of_the_inputs(bench):
    """GUEST-103."""
    inputs = [{"name": "x", "text": "abc"}, _archive("./etc/y")]
    appends, reads = guests.counts_in_keep(3), guests.copies(3, "etc/y")
    for wasm, printed in ((appends, "abc"), (appends, "abc"), (reads, "nested")):
        outcome = bench.outcome(bench.run_effect(wasm, writable_root=True, inputs=inputs))
        assert (outcome.reason, bench.stdout) == (None, printed)
    assert not list(bench.folders.root.rglob("root"))


def test_root_is_bounded(bench):
    order = bench.run_effect(guests.fills_out(), writable_root=True, limits={"out_mb": 1})
    assert bench.outcome(order).message.startswith("/ is full")


@pytest.mark.parametrize(
    ("archive", "message"),
    [
        (_archive("../y"), "outside the directory"),
        (_archive("y", b"", tarfile.SYMTYPE), "is a link"),
        ({"name": "root.tar", "text": "hello"}, "uncompressed tar archive"),
    ],
)
def test_invalid_archive_is_refused(bench, archive, message):
    order = bench.run_effect(guests.prints("hi"), writable_root=True, inputs=[archive])
    assert message in bench.outcome(order).message


@pytest.fixture
def server():
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.requests += 1
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests = 0
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def _grant(bench, **grants):
    file, runtimes = bench.data / "guest-http.json", bench.executor.runtimes
    file.write_text(HttpGrants(**grants).model_dump_json())
    images = replace(bench.images, file_folders=(bench.data,))
    wasm = replace(runtimes.wasm, images=images, http_grants=(file,))
    bench.executor = replace(bench.executor, runtimes=replace(runtimes, wasm=wasm))


def test_http_needs_a_grant_and_opens_no_protected_data(bench, server):
    """GUEST-105, GUEST-106."""
    wasm = http_get(server.server_port)
    assert (
        f"roost guest allow-http {_digest(wasm)}" in bench.outcome(bench.run_effect(wasm)).message
    )
    _grant(bench, digests=[_digest(wasm)])
    (bench.data / "mounts.toml").write_text(RULE.format("*"))
    assert (
        bench.outcome(bench.run_effect(wasm, mounts=["attic"])).reason is FailureReason.DATA_REFUSED
    )
    assert server.requests == 0
    for invoke in (None, "run"):
        outcome = bench.outcome(bench.run_effect(wasm, invoke=invoke))
        assert outcome.reason is None, outcome
    assert server.requests == 2


def test_http_can_be_granted_to_a_signer(bench, server):
    wasm, file = http_get(server.server_port), bench.data / "app.wasm"
    file.write_bytes(wasm)
    trusted, other = (ec.derive_private_key(secret, ec.SECP256R1()) for secret in (7, 8))
    pem = trusted.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    _grant(bench, signers={"team": pem.decode()})
    for key, requests in ((other, 0), (trusted, 1)):
        signature = sign(key, ImageDigests(hashlib.sha256(wasm).hexdigest()), None)
        signature_path(file).write_text(signature_to_base64(signature))
        bench.outcome(bench.run_effect(wasm, image=f"file:{file}"))
        assert server.requests == requests
