/* One request of the streaming mode. A bad message is rejected, and never ends the process. */
#ifndef ROOST_MESSAGE_H
#define ROOST_MESSAGE_H

#include "../formats/json.h"

enum { FIELD_CAPACITY = 1024, MAX_WARNINGS = 8, REASON_CAPACITY = 2 * FIELD_CAPACITY };

/* The problems of a message. They name columns but quote no values, since answers may be exported. */
typedef struct {
    char error[REASON_CAPACITY];
    char warnings[MAX_WARNINGS][REASON_CAPACITY];
    size_t warning_count;
} findings;

/* Records an error, and returns false. */
bool reject_message(findings *f, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Records a warning about a column, once. */
void warn_of_column(findings *f, const char *name, const char *problem);

/* Returns whether NUL-terminated text is a JSON object that the parser reads without failing. */
bool is_json_object(const char *text, size_t size);

/* Returns an object's last value for `key`. Without one, or without an object, has_value() fails. */
json find_member(json object, const char *key);

static inline bool has_value(json value) { return value.at != NULL; }

bool is_json_number(json value);

/* Opens the array `value` for json_element(). Anything else gives an empty array. */
json open_array(json value);

/* Decodes base64 in place, up to the first other character. Adds a NUL, and returns the size. */
size_t decode_base64(char *text);

#endif
