#include "buffer.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static void reserve(buffer *b, size_t size) {
    if (b->size + size <= b->capacity) return;
    b->capacity = checked_mul(b->size + size, 2, "the update");
    b->bytes = reallocate(b->bytes, b->capacity, 1, "the update");
}

void append_bytes(buffer *b, const void *bytes, size_t size) {
    if (size == 0) return;
    reserve(b, size);
    memcpy(b->bytes + b->size, bytes, size);
    b->size += size;
}

void append_text(buffer *b, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    size_t length = (size_t)vsnprintf(NULL, 0, format, arguments);
    va_end(arguments);
    reserve(b, length + 1);
    va_start(arguments, format);
    vsnprintf(b->bytes + b->size, length + 1, format, arguments);
    va_end(arguments);
    b->size += length;
}
