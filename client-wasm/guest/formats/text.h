/* Formats numbers and strings for JSON output. */
#ifndef ROOST_TEXT_H
#define ROOST_TEXT_H

#include "../base/common.h"
#include <stdio.h>

enum { NUMBER_CAPACITY = 32 };

/* Formats a finite float32 as the shortest decimal that round-trips through a JSON parser. */
void format_float(float value, char out[NUMBER_CAPACITY]);

/* Like format_float(), for float64. */
void format_double(double value, char out[NUMBER_CAPACITY]);

/* Writes a quoted, escaped JSON string. `text` must be valid UTF-8. */
void put_json_string(FILE *out, const char *text);

bool is_utf8(const char *text);

#endif
