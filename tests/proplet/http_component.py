"""A WASI 0.2 command component that sends one GET request and waits for the response."""

from wasmtime import wat2wasm

# An importer must list all cases of wasi:http's error-code. A suffix names the payload's type.
_ERROR_CASES = """DNS-timeout DNS-error:dns destination-not-found destination-unavailable
destination-IP-prohibited destination-IP-unroutable connection-refused connection-terminated
connection-timeout connection-read-timeout connection-write-timeout connection-limit-reached
TLS-protocol-error TLS-certificate-error TLS-alert-received:alert HTTP-request-denied
HTTP-request-length-required HTTP-request-body-size:long HTTP-request-method-invalid
HTTP-request-URI-invalid HTTP-request-URI-too-long HTTP-request-header-section-size:size
HTTP-request-header-size:any-field HTTP-request-trailer-section-size:size
HTTP-request-trailer-size:field HTTP-response-incomplete HTTP-response-header-section-size:size
HTTP-response-header-size:field HTTP-response-body-size:long HTTP-response-trailer-section-size:size
HTTP-response-trailer-size:field HTTP-response-transfer-coding:text
HTTP-response-content-coding:text HTTP-response-timeout HTTP-upgrade-failed HTTP-protocol-error
loop-detected configuration-error internal-error:text"""
_FUNCTIONS = {
    "fields": ('$types "[constructor]fields"', 0, 1),
    "request": ('$types "[constructor]outgoing-request"', 1, 1),
    "scheme": ('$types "[method]outgoing-request.set-scheme"', 5, 1),
    "authority": ('$types "[method]outgoing-request.set-authority"', 4, 1),
    "path": ('$types "[method]outgoing-request.set-path-with-query"', 4, 1),
    "handle": ('$handler "handle"', 4, 0),
    "subscribe": ('$types "[method]future-incoming-response.subscribe"', 1, 1),
    "block": ('$poll "[method]pollable.block"', 1, 0),
}


def http_get(port: int) -> bytes:
    """Return a component that requests ``http://127.0.0.1:{port}/``."""
    host = f"127.0.0.1:{port}"
    cases = (case.partition(":") for case in _ERROR_CASES.split())
    errors = "".join(f'(case "{name}" {kind and "$" + kind})' for name, _, kind in cases)
    lowered = declared = provided = ""
    for name, (function, params, results) in _FUNCTIONS.items():
        lowered += f"(core func ${name} (canon lower (func {function}) (memory $m) (realloc $r)))"
        signature = f"(param {'i32 ' * params}) (result {'i32 ' * results})"
        declared += f'(import "host" "{name}" (func ${name} {signature}))'
        provided += f'(export "{name}" (func ${name}))'
    wat = f"""(component
    (import "wasi:io/poll@0.2.0" (instance $poll (export "pollable" (type $p (sub resource)))
      (export "[method]pollable.block" (func (param "self" (borrow $p))))))
    (alias export $poll "pollable" (type $pollable))
    (import "wasi:http/types@0.2.0" (instance $types
      (export "fields" (type $fields (sub resource)))
      (export "outgoing-request" (type $request (sub resource)))
      (export "request-options" (type (sub resource)))
      (export "future-incoming-response" (type $future (sub resource)))
      (type $text (option string)) (type $size (option u32)) (type $long (option u64))
      (type $a (record (field "rcode" $text) (field "info-code" (option u16))))
      (export "DNS-error-payload" (type $dns (eq $a)))
      (type $b (record (field "alert-id" (option u8)) (field "alert-message" $text)))
      (export "TLS-alert-received-payload" (type $alert (eq $b)))
      (type $c (record (field "field-name" $text) (field "field-size" $size)))
      (export "field-size-payload" (type $field (eq $c))) (type $any-field (option $field))
      (type $d (variant {errors})) (export "error-code" (type (eq $d)))
      (type $e (variant (case "HTTP") (case "HTTPS") (case "other" string)))
      (export "scheme" (type $scheme (eq $e)))
      (export "[constructor]fields" (func (result (own $fields))))
      (export "[constructor]outgoing-request"
        (func (param "headers" (own $fields)) (result (own $request))))
      (export "[method]outgoing-request.set-scheme" (func (param "self" (borrow $request))
        (param "scheme" (option $scheme)) (result (result))))
      (type $setter (func (param "self" (borrow $request)) (param "value" $text) (result (result))))
      (export "[method]outgoing-request.set-authority" (func (type $setter)))
      (export "[method]outgoing-request.set-path-with-query" (func (type $setter)))
      (export "[method]future-incoming-response.subscribe"
        (func (param "self" (borrow $future)) (result (own $pollable))))))
    (alias export $types "outgoing-request" (type $request))
    (alias export $types "request-options" (type $options))
    (alias export $types "future-incoming-response" (type $future))
    (alias export $types "error-code" (type $error))
    (import "wasi:http/outgoing-handler@0.2.0" (instance $handler
      (export "handle" (func (param "request" (own $request))
        (param "options" (option (own $options))) (result (result (own $future) (error $error)))))))
    (core module $heap (memory (export "memory") 1) (data (i32.const 99) "/{host}")
      (func (export "realloc") (param i32 i32 i32 i32) (result i32) i32.const 1024))
    (core instance $heap (instantiate $heap))
    (alias core export $heap "memory" (core memory $m))
    (alias core export $heap "realloc" (core func $r))
    {lowered}
    (core module $main {declared} (import "heap" "memory" (memory 1))
      (func (export "run") (result i32) (local $q i32)
        (local.set $q (call $request (call $fields)))
        local.get $q i32.const 1 i32.const 0 i32.const 0 i32.const 0 call $scheme drop
        local.get $q i32.const 1 i32.const 100 i32.const {len(host)} call $authority drop
        local.get $q i32.const 1 i32.const 99 i32.const 1 call $path drop
        local.get $q i32.const 0 i32.const 0 i32.const 0 call $handle
        (call $block (call $subscribe (i32.load (i32.const 8))))
        i32.const 0))
    (core instance $main (instantiate $main
      (with "host" (instance {provided})) (with "heap" (instance $heap))))
    (func $run (result (result)) (canon lift (core func $main "run")))
    (instance $run (export "run" (func $run)))
    (export "wasi:cli/run@0.2.0" (instance $run)))"""
    return bytes(wat2wasm(wat))
