/* A growable byte buffer. */
#ifndef ROOST_BUFFER_H
#define ROOST_BUFFER_H

#include "common.h"

typedef struct {
    char *bytes;
    size_t size, capacity;
} buffer;

void append_bytes(buffer *b, const void *bytes, size_t size);

/* Appends formatted text, without a NUL terminator. */
void append_text(buffer *b, const char *format, ...) __attribute__((format(printf, 2, 3)));

#endif
