/* A pull parser for JSON (RFC 8259): the caller requests one expected value at a time.
 *
 * It builds no tree and does not recurse, so deep nesting cannot overflow the stack. Every error
 * calls fail() with the document's name and the byte offset. */
#ifndef ROOST_JSON_H
#define ROOST_JSON_H

#include "../base/common.h"

typedef struct {
    const char *start, *at, *end; /* the document; *end must be readable (a NUL will do) */
    const char *name; /* for messages, such as "HYPERPARAMS" */
} json;

json json_open(const char *text, size_t size, const char *name);

/* Skips whitespace and returns the next character without consuming it; '\0' at the end. */
char json_peek(json *j);

/* Consumes `delimiter`, or fails. */
void json_expect(json *j, char delimiter);

/* Reads an object's next key and its ':'. Returns false at the closing '}'. Consume the '{' first
 * and initialize `first` to true. Keys are truncated to `capacity` - 1 bytes. */
bool json_member(json *j, bool *first, char *key, size_t capacity);

/* Returns whether an array has another element; false at the ']'. Consume the '[' first. */
bool json_element(json *j, bool *first);

/* Decodes a string into `out`, truncated to `capacity` - 1 bytes and NUL-terminated. */
void json_string(json *j, char *out, size_t capacity);

/* Decodes a string of any length into newly allocated memory. */
char *json_text(json *j);

/* Reads a correctly rounded float64. It may be infinite (1e999), so check its range. */
double json_number(json *j);

/* Reads an unsigned integer without a sign, fraction or exponent. */
uint64_t json_uint(json *j);

/* Skips one value of any type, nested at most 64 levels deep. */
void json_skip(json *j);

/* Fails unless only whitespace remains. */
void json_finish(json *j);

_Noreturn void json_fail(const json *j, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
