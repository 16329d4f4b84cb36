/* Error handling, allocation and file reading for the whole guest.
 *
 * The guest is a short-lived process, so most allocations are never freed. Its only error path is
 * fail(), which prints one line and exits; there are no error codes for callers to check. */
#ifndef ROOST_COMMON_H
#define ROOST_COMMON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Prefix of the directories below. Empty in Wasm; native builds (benchmarks) set it. */
#ifndef GUEST_ROOT
#define GUEST_ROOT ""
#endif

#define IN_DIR GUEST_ROOT "/in"
#define DATA_DIR GUEST_ROOT "/data"
#define OUT_DIR GUEST_ROOT "/out"
#define KEEP_DIR GUEST_ROOT "/keep"
#define CACHE_DIR GUEST_ROOT "/cache"
#define CHECKPOINT_DIR GUEST_ROOT "/checkpoint"

/* Cancellation point, called before each batch. Apps that embed the guest override it. */
#ifndef GUEST_MAY_STOP
#define GUEST_MAY_STOP() ((void)0)
#endif

enum exit_code {
    EXIT_BAD_INPUT = 2, /* invalid model, data, settings or environment; a retry will not help */
    EXIT_DIVERGED = 3, /* the loss or a parameter became NaN or infinite */
    EXIT_RESOURCES = 4, /* out of memory, or /out cannot be written */
    EXIT_REFUSED = 77, /* the owner's terms forbid the task; the proplet reports `data_refused` */
};

/* A fact about fewer people than this stays on the device. */
enum { MIN_PEOPLE = 5 };

/* Prints "error: <message>" as one line of printable ASCII on stderr and exits with `code`. */
_Noreturn void fail(enum exit_code code, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* In the format of fail_sensitive(), starts the part that only the device's owner may see. */
#define FOR_OWNER "\n"

/* Like fail(EXIT_BAD_INPUT), for a fault in the samples. Any value or rare name must follow
 * FOR_OWNER, where the printed message ends. A private task prints a generic message instead. The
 * whole text goes to /out/private-cause, which never leaves the device. */
_Noreturn void fail_sensitive(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Like fail_sensitive(), for a value that the model computed from a sample. In a private task it
 * returns, and the caller substitutes a valid value: the model's author chooses the computation, so
 * a failure would answer any question about a sample without noise. */
void fail_unless_private(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Marks the task as private, for the two functions above. Call it before reading any data. */
void redact_sensitive_errors(bool redact);

/* Returns a * b. On overflow, fails with EXIT_RESOURCES and a message that names `what`. */
size_t checked_mul(size_t a, size_t b, const char *what);

/* Asks the host to run the task again with room for `bytes` more (GUEST-039). Fail afterwards. */
void request_memory(uint64_t bytes);

/* Requests more memory, and fails with a message that names `what`. */
_Noreturn void fail_to_allocate(const char *what, size_t bytes);

/* Allocates `count` zeroed objects of `size` bytes, aligned to 64 bytes. `what` names the
 * allocation in the out-of-memory error. */
void *allocate(size_t count, size_t size, const char *what);

/* Resizes `old`, which may be NULL. `what` names the allocation in the out-of-memory error. */
void *reallocate(void *old, size_t count, size_t size, const char *what);

typedef struct {
    const char *bytes; /* `size` bytes, followed by a NUL terminator */
    size_t size;
} file_bytes;

/* Reads an entire regular file. `hint` is appended to the error if it cannot be opened. */
file_bytes read_file(const char *path, const char *hint);

bool is_directory(const char *path);

bool is_file(const char *path);

#endif
