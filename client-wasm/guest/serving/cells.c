#include "cells.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../tables/text_match.h"

#define DIGITS "0123456789"

static const char missing_markers[] =
    "||?|-|--|.|na|n/a|#n/a|#na|nan|-nan|null|none|nil|missing|inf|-inf|+inf|infinity|-infinity|"
    "#nv|#n/d|k.a.|k. a.|n.a.|n. a.|n.v.|n.d.|n/d|";

/* Returns whether text starts with a pattern in which 0 stands for any digit. */
static bool starts_like(const char *text, const char *pattern) {
    for (; *pattern != '\0'; text++, pattern++) {
        if (*pattern == '0' ? *text < '0' || *text > '9' : *text != *pattern) return false;
    }
    return true;
}

/* Parses H:MM[:SS[.fff]] as hours. A date's UTC offset is ignored, as it is by a table's import. */
static double parse_hours(const char *text, bool is_in_date) {
    const char *c = text + strspn(text, DIGITS);
    if (c == text || c - text > 2 || !starts_like(c, ":00") || c[1] > '5') return NAN;
    double hours = strtod(text, NULL) + strtod(c + 1, NULL) / 60;
    c += 3;
    if (starts_like(c, ":00") && c[1] <= '5') {
        hours += strtod(c + 1, NULL) / 3600;
        c += 3;
        if (starts_like(c, ".0")) c += 1 + strspn(c + 1, DIGITS);
    }
    if (is_in_date && hours > 24) return NAN;
    if (is_in_date && *c == 'Z') c++;
    else if (is_in_date && (*c == '+' || *c == '-')) {
        c += starts_like(c + 1, "00:00") ? 6 : starts_like(c + 1, "0000") ? 5 : 0;
    }
    return *c == '\0' ? hours : NAN;
}

/* Parses an ISO 8601 date, with an optional time, as days since 1970. */
static double parse_days(const char *text) {
    if (!starts_like(text, "0000-00-00") || strchr("T ", text[10]) == NULL) return NAN;
    int year = atoi(text), month = atoi(text + 5), day = atoi(text + 8), past = year - 1;
    bool is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    int lengths[] = {31, 28 + is_leap, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    if (year < 1 || month < 1 || month > 12 || day < 1 || day > lengths[month - 1]) return NAN;
    const int epoch = 719163; /* 1970-01-01, if 0001-01-01 is day 1 */
    int days = 365 * past + past / 4 - past / 100 + past / 400 + day - epoch;
    for (int i = 0; i < month - 1; i++) days += lengths[i];
    return days + (text[10] == '\0' ? 0 : parse_hours(text + 11, true) / 24);
}

double parse_cell(const column *c, const char *text) {
    if (strcmp(c->kind, "date") == 0) return parse_days(text);
    if (strcmp(c->kind, "time") == 0) return parse_hours(text, false);
    if (strcmp(c->kind, "yes/no") == 0) {
        int value = parse_yes_no(text);
        return value < 0 ? NAN : (double)value;
    }
    char *end;
    double value = strtod(text, &end);
    if (end == text || end > text + strspn(text, DIGITS "+-.eE")) return NAN;
    end += strspn(end, " ");
    return *end == '\0' || strcmp(end, c->unit) == 0 ? value : NAN;
}

static bool reject_cell(const column *c, findings *f) {
    const char *expected = c->is_categorical                ? "a category"
                           : strcmp(c->kind, "date") == 0   ? "a date such as 2026-12-31T23:59:00"
                           : strcmp(c->kind, "time") == 0   ? "a time such as 23:59:00"
                           : strcmp(c->kind, "yes/no") == 0 ? "true or false"
                                                            : "a number";
    return reject_message(f, "%s must be %s%s%s", c->name, expected, *c->unit ? " in " : "", c->unit);
}

const char *cell_text(const column *c, json value, char text[FIELD_CAPACITY]) {
    json end = value;
    json_skip(&end);
    size_t size = (size_t)(end.at - value.at);
    if (size >= FIELD_CAPACITY) return NULL;
    if (*value.at == '"') {
        json_string(&value, text, FIELD_CAPACITY);
        for (size = strlen(text); size > 0 && strchr(" \t\r\n", text[size - 1]) != NULL;) size--;
        text[size] = '\0';
        return text + strspn(text, " \t\r\n");
    }
    memcpy(text, value.at, size);
    text[size] = '\0';
    char *point = strchr(text, '.');
    if (point != NULL && strpbrk(text, "eE") == NULL && find_text(&c->words, text) == c->words.count) {
        while (text[size - 1] == '0') size--;
        text[size - (text + size - 1 == point)] = '\0';
    }
    return text;
}

/* Applies the dictionary's codes. Returns NULL for a missing value. */
static const char *decode_cell(const input_column *in, const char *text, bool is_string) {
    if (find_text(&in->missing, text) < in->missing.count) return NULL;
    if (is_string && find_text(&in->levels, text) < in->levels.count) return text;
    size_t code = find_text(&in->codes, text);
    return code < in->codes.count ? in->levels.items[code] : text;
}

static bool encode_number(const input_column *in, double number, float *out, findings *f) {
    const column *c = &in->column;
    if (isnan(number)) return reject_cell(c, f);
    if (in->is_exposure && number < 0) {
        return reject_message(f, "%s is the exposure, so it must not be negative", c->name);
    }
    double scaled = (number - c->mean) / c->scale;
    *out = (float)(in->is_raw ? number : scaled);
    if (!isfinite(*out)) return reject_message(f, "%s is too large for the model", c->name);
    if (scaled < in->low || scaled > in->high) {
        warn_of_column(f, c->name, "is outside the range that the model knows; check its unit");
    }
    return true;
}

bool encode_cell(const input_column *in, json value, bool may_be_missing, float *out, findings *f) {
    const column *c = &in->column;
    char first = json_peek(&value), storage[FIELD_CAPACITY];
    if (is_json_number(value) && !c->is_categorical && in->missing.count == 0 &&
        strcmp(c->kind, "number") == 0) {
        return encode_number(in, json_number(&value), out, f);
    }
    const char *text = first == '[' || first == '{' ? NULL : cell_text(c, value, storage);
    if (text == NULL) return reject_cell(c, f);
    text = first == 'n' ? NULL : decode_cell(in, text, first == '"');
    bool is_missing = text == NULL || is_among(missing_markers, text);
    if (c->is_categorical) {
        size_t code = text == NULL ? c->words.count : find_column_category(c, text);
        if (in->is_raw) *out = code < c->words.count ? (float)code : NAN;
        for (size_t i = 0; !in->is_raw && i < c->words.count; i++) out[i] = i == code;
        if (code == c->words.count && c->required) {
            return reject_message(f, "%s must be one of the model's categories", c->name);
        }
        if (code == c->words.count && !is_missing) {
            warn_of_column(f, c->name, "has a category that the model does not know");
        }
        return true;
    }
    if (!is_missing) return encode_number(in, parse_cell(c, text), out, f);
    *out = in->is_raw ? NAN : 0;
    return (may_be_missing && !c->required) || reject_cell(c, f);
}
