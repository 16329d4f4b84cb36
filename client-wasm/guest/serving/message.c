#include "message.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "../formats/text.h"

enum { MAX_NESTING = 32 };

bool reject_message(findings *f, const char *format, ...) {
    va_list args;
    va_start(args, format);
    vsnprintf(f->error, sizeof f->error, format, args);
    va_end(args);
    return false;
}

void warn_of_column(findings *f, const char *name, const char *problem) {
    if (f->warning_count == MAX_WARNINGS) return;
    char *text = f->warnings[f->warning_count];
    snprintf(text, REASON_CAPACITY, "%s %s", name, problem);
    for (size_t i = 0; i < f->warning_count; i++) {
        if (strcmp(f->warnings[i], text) == 0) return;
    }
    f->warning_count++;
}

/* Each scan_ function returns the end of what it scanned, or NULL if that is invalid. */

static const char *scan_space(const char *c) {
    while (*c == ' ' || *c == '\t' || *c == '\r' || *c == '\n') c++;
    return c;
}

static const char *scan_digits(const char *c) {
    const char *start = c;
    while (*c >= '0' && *c <= '9') c++;
    return c == start ? NULL : c;
}

static const char *scan_number(const char *c) {
    c += *c == '-';
    c = *c == '0' ? c + 1 : scan_digits(c);
    if (c != NULL && *c == '.') c = scan_digits(c + 1);
    if (c != NULL && (*c == 'e' || *c == 'E')) c = scan_digits(c + 1 + (c[1] == '+' || c[1] == '-'));
    return c;
}

/* Returns the code unit of a \u escape, or 0 if there is none. */
static unsigned long code_unit(const char *c) {
    char hex[5] = {0};
    if (c[0] != '\\' || c[1] != 'u') return 0;
    strncpy(hex, c + 2, 4);
    return strspn(hex, "0123456789abcdefABCDEF") == 4 ? strtoul(hex, NULL, 16) : 0;
}

static const char *scan_escape(const char *c) {
    if (c[1] != '\0' && strchr("\"\\/bfnrt", c[1]) != NULL) return c + 2;
    unsigned long unit = code_unit(c);
    if ((unit & 0xFC00) == 0xD800) return (code_unit(c + 6) & 0xFC00) == 0xDC00 ? c + 12 : NULL;
    return unit == 0 || (unit & 0xFC00) == 0xDC00 ? NULL : c + 6;
}

static const char *scan_string(const char *c) {
    if (*c++ != '"') return NULL;
    while (c != NULL && (unsigned char)*c >= ' ') {
        if (*c == '"') return c + 1;
        c = *c == '\\' ? scan_escape(c) : c + 1;
    }
    return NULL;
}

static const char *scan_value(const char *c, int depth) {
    if (*c == '"') return scan_string(c);
    if (*c == 't' || *c == 'f' || *c == 'n') {
        const char *word = *c == 't' ? "true" : *c == 'f' ? "false" : "null";
        return strncmp(c, word, strlen(word)) == 0 ? c + strlen(word) : NULL;
    }
    if (*c != '{' && *c != '[') return scan_number(c);
    if (depth == MAX_NESTING) return NULL;
    char closing = *c == '{' ? '}' : ']';
    c = scan_space(c + 1);
    if (*c == closing) return c + 1;
    for (;; c = scan_space(c + 1)) {
        if (closing == '}') {
            if ((c = scan_string(c)) == NULL || *(c = scan_space(c)) != ':') return NULL;
            c = scan_space(c + 1);
        }
        if ((c = scan_value(c, depth + 1)) == NULL) return NULL;
        c = scan_space(c);
        if (*c != ',') return *c == closing ? c + 1 : NULL;
    }
}

bool is_json_object(const char *text, size_t size) {
    const char *start = scan_space(text), *end = *start == '{' ? scan_value(start, 0) : NULL;
    return end != NULL && scan_space(end) == text + size && is_utf8(text);
}

json find_member(json object, const char *key) {
    json value = {0};
    char name[32];
    if (json_peek(&object) != '{') return value;
    json_expect(&object, '{');
    for (bool first = true; json_member(&object, &first, name, sizeof name);) {
        json_peek(&object);
        if (strcmp(name, key) == 0) value = object;
        const char *end = scan_value(object.at, 0); /* Faster than json_skip(). */
        if (end == NULL) json_skip(&object);
        else object.at = end;
    }
    return value;
}

bool is_json_number(json value) {
    char c = json_peek(&value);
    return c == '-' || (c >= '0' && c <= '9');
}

json open_array(json value) {
    if (json_peek(&value) != '[') value = json_open("[]", 2, "an empty array");
    json_expect(&value, '[');
    return value;
}

size_t decode_base64(char *text) {
    static const char alphabet[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    unsigned char ranks[256] = {0};
    for (unsigned char i = 0; i < 64; i++) ranks[(unsigned char)alphabet[i]] = i + 1;
    size_t size = 0;
    uint32_t bits = 0, count = 0;
    for (const unsigned char *c = (unsigned char *)text; ranks[*c] != 0; c++) {
        bits = bits << 6 | (ranks[*c] - 1u);
        if ((count += 6) >= 8) text[size++] = (char)(bits >> (count -= 8));
    }
    text[size] = '\0';
    return size;
}
