#include "common.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/* Read in chunks: the host allocates a buffer per read, and cannot reuse a large one. */
enum { READ_CHUNK = 1 << 18 };
enum { MESSAGE_CAPACITY = 1024 };

static bool is_redacting;

/* Messages contain untrusted names and values, so restrict them to one printable line. */
static void make_printable(char *text) {
    for (char *c = text; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') *c = '?';
    }
}

_Noreturn void fail(enum exit_code code, const char *format, ...) {
    char line[MESSAGE_CAPACITY];
    va_list args;
    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    make_printable(line);
    fflush(stdout);
    fprintf(stderr, "error: %s\n", line);
    exit(code);
}

static void write_private_cause(const char *cause, const char *detail) {
    FILE *out = fopen(OUT_DIR "/private-cause", "wb");
    if (out == NULL) return; /* The task's own failure matters more. */
    fprintf(out, *detail == '\0' ? "%s%s\n" : "%s (%s)\n", cause, detail);
    fclose(out);
}

static _Noreturn void fail_on_sample(const char *format, va_list args) {
    char cause[MESSAGE_CAPACITY];
    vsnprintf(cause, sizeof cause, format, args);
    char *detail = cause + strcspn(cause, FOR_OWNER);
    if (*detail != '\0') *detail++ = '\0';
    if (is_redacting || *detail != '\0') write_private_cause(cause, detail);
    if (is_redacting) {
        fail(EXIT_BAD_INPUT, "the data does not fit the model (a private task withholds details); "
                             "to see them, run `roost data sent` on the device");
    }
    fail(EXIT_BAD_INPUT, "%s", cause);
}

_Noreturn void fail_sensitive(const char *format, ...) {
    va_list args;
    va_start(args, format);
    fail_on_sample(format, args);
}

void fail_unless_private(const char *format, ...) {
    if (is_redacting) return;
    va_list args;
    va_start(args, format);
    fail_on_sample(format, args);
}

void redact_sensitive_errors(bool redact) { is_redacting = redact; }

size_t checked_mul(size_t a, size_t b, const char *what) {
    size_t product;
    if (__builtin_mul_overflow(a, b, &product)) {
        fail(EXIT_RESOURCES, "%s is too large for this device's 32-bit guests", what);
    }
    return product;
}

void request_memory(uint64_t bytes) {
#ifdef __wasm__
    uint64_t total_mb = (((uint64_t)__builtin_wasm_memory_size(0) << 16) + bytes) >> 20;
    /* The margin covers fragmentation and the encoding of the output. */
    printf("{\"event\":\"memory_requested\",\"memory_mb\":%llu}\n", total_mb + total_mb / 8 + 64);
#else
    (void)bytes;
#endif
}

_Noreturn void fail_to_allocate(const char *what, size_t bytes) {
    request_memory(2 * (uint64_t)bytes); /* malloc() rounds up to a power of two. */
    fail(EXIT_RESOURCES, "out of memory: %s needs %zu bytes; raise the task's memory limit", what,
         bytes);
}

void *allocate(size_t count, size_t size, const char *what) {
    const size_t alignment = 64;
    size_t bytes = checked_mul(count, size, what);
    size_t rounded = (bytes + alignment - 1) / alignment * alignment;
    void *memory = rounded < bytes ? NULL : aligned_alloc(alignment, rounded ? rounded : alignment);
    if (memory == NULL) fail_to_allocate(what, bytes);
    memset(memory, 0, rounded);
    return memory;
}

void *reallocate(void *old, size_t count, size_t size, const char *what) {
    size_t bytes = checked_mul(count, size, what);
    void *memory = realloc(old, bytes ? bytes : 1);
    if (memory == NULL) fail_to_allocate(what, bytes);
    return memory;
}

bool is_directory(const char *path) {
    struct stat info;
    return stat(path, &info) == 0 && S_ISDIR(info.st_mode);
}

bool is_file(const char *path) {
    struct stat info;
    return stat(path, &info) == 0 && S_ISREG(info.st_mode);
}

file_bytes read_file(const char *path, const char *hint) {
    struct stat info;
    if (stat(path, &info) != 0) {
        fail(EXIT_BAD_INPUT, "cannot open %s: %s; %s", path, strerror(errno), hint);
    }
    if (!S_ISREG(info.st_mode)) fail(EXIT_BAD_INPUT, "%s is not a file; %s", path, hint);
    if ((uint64_t)info.st_size >= SIZE_MAX) fail(EXIT_RESOURCES, "%s is too large", path);
    size_t size = (size_t)info.st_size;
    char *bytes = reallocate(NULL, size + 1, 1, path);
    FILE *file = fopen(path, "rb");
    if (file == NULL) {
        fail(EXIT_BAD_INPUT, "cannot open %s: %s; %s", path, strerror(errno), hint);
    }
    for (size_t read = 0; read < size;) {
        size_t left = size - read,
               chunk = fread(bytes + read, 1, left < READ_CHUNK ? left : READ_CHUNK, file);
        if (chunk == 0) {
            fail(EXIT_BAD_INPUT, "cannot read %s: unexpected end of file, expected %zu bytes", path,
                 size);
        }
        read += chunk;
    }
    fclose(file);
    bytes[size] = '\0';
    return (file_bytes){bytes, size};
}
