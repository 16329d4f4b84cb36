#include "table_schema.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "../formats/json.h"
#include "../data/people.h"
#include "../formats/text.h"
#include "text_match.h"

enum { PATH_CAPACITY = 256, KEY = 16 };

static const char hint[] = "`roost data import` makes it from a table";

string_list read_strings(json *j) {
    string_list t = {0};
    size_t capacity = 0;
    bool first = true;
    json_expect(j, '[');
    while (json_element(j, &first)) {
        if (t.count == capacity) {
            capacity = capacity == 0 ? 16 : 2 * capacity;
            t.items = reallocate(t.items, capacity, sizeof *t.items, "the categories of a column");
        }
        t.items[t.count++] = json_text(j);
    }
    return t;
}

static double *read_numbers(json *j, const string_list *classes) {
    double *numbers = allocate(classes->count, sizeof *numbers, "the classes");
    size_t count = 0;
    bool first = true;
    json_expect(j, '[');
    while (json_element(j, &first)) {
        if (count == classes->count) json_fail(j, "more \"numbers\" than \"classes\"");
        numbers[count++] = json_number(j);
    }
    if (count != classes->count) json_fail(j, "fewer \"numbers\" than \"classes\"");
    return numbers;
}

static bool read_flag(json *j) {
    bool is_true = json_peek(j) == 't';
    json_skip(j);
    return is_true;
}

column read_column(json *j) {
    column c = {.scale = 1, .spread = NAN};
    bool first = true;
    char key[KEY];
    json_expect(j, '{');
    while (json_member(j, &first, key, sizeof key)) {
        if (strcmp(key, "name") == 0) c.name = json_text(j);
        else if (strcmp(key, "kind") == 0) c.kind = json_text(j);
        else if (strcmp(key, "unit") == 0) c.unit = json_text(j);
        else if (strcmp(key, "words") == 0 || strcmp(key, "classes") == 0) {
            if (c.is_categorical) json_fail(j, "a column lists its categories twice");
            c.words = read_strings(j);
            c.is_categorical = true;
        } else if (strcmp(key, "numbers") == 0) c.numbers = read_numbers(j, &c.words);
        else if (strcmp(key, "mean") == 0) c.mean = json_number(j);
        else if (strcmp(key, "scale") == 0) c.scale = json_number(j);
        else if (strcmp(key, "count") == 0) c.count = json_number(j);
        else if (strcmp(key, "sum") == 0) c.sum = json_number(j);
        else if (strcmp(key, "squares") == 0) c.squares = json_number(j);
        else if (strcmp(key, "spread") == 0) c.spread = json_number(j);
        else if (strcmp(key, "exact") == 0) c.exact = read_flag(j);
        else if (strcmp(key, "required") == 0) c.required = read_flag(j);
        else if (strcmp(key, "rounded") == 0) c.rounded = read_flag(j);
        else json_skip(j);
    }
    if (c.name == NULL) json_fail(j, "a column has no \"name\"");
    if (!(c.scale > 0) || !isfinite(c.scale) || !isfinite(c.mean)) {
        json_fail(j, "a column's \"scale\" must be above 0");
    }
    return c;
}

/* Marks the columns that the schema's "optional" lists. */
static void read_optional(json *j, table_schema *d) {
    string_list names = read_strings(j);
    for (column *c = d->inputs; c < d->inputs + d->count; c++) {
        c->is_optional = find_text(&names, c->name) < names.count;
    }
}

/* Applies the schema's "yes_no", which has a column's name and two of its categories per item. */
static void read_yes_no(json *j, table_schema *d) {
    json_expect(j, '[');
    for (bool first = true; json_element(j, &first);) {
        string_list item = read_strings(j);
        if (item.count != 3) json_fail(j, "\"yes_no\" needs a column and two categories");
        for (size_t at = 0; at <= d->count; at++) {
            column *c = at < d->count ? &d->inputs[at] : &d->output;
            if (c->is_categorical && strcmp(c->name, item.items[0]) == 0)
                c->yes_no = (string_list){item.items + 1, 2};
        }
    }
}

/* Marks the columns that the schema's "zero_one" lists. */
static void read_zero_one(json *j, table_schema *d) {
    string_list names = read_strings(j);
    for (column *c = d->inputs; c < d->inputs + d->count; c++) {
        c->takes_zero_one = find_text(&names, c->name) < names.count;
    }
}

static void read_log_link(json *j, table_schema *d) {
    char key[KEY];
    json_expect(j, '{');
    for (bool first = true; json_member(j, &first, key, sizeof key);) {
        if (strcmp(key, "exposure") == 0) {
            column *c = (column *)find_input(d, json_text(j));
            if (c == NULL || c->is_categorical) json_fail(j, "the exposure must be a numeric input");
            c->required = true, c->is_optional = false;
            d->link.exposure = c;
        } else if (strcmp(key, "variance_power") == 0) {
            double power = d->link.variance_power = json_number(j);
            if (!(power >= 1 && power < 2)) json_fail(j, "variance_power must be from 1 to below 2");
        } else json_fail(j, "written by a newer Roost; use its guest");
    }
    if (d->output.is_categorical) json_fail(j, "a log link needs a numeric label");
}

table_schema parse_schema(const char *text, size_t size, const char *name) {
    table_schema d = {0};
    /* These keys are read after the columns, wherever they are. */
    json optional = {0}, yes_no = {0}, zero_one = {0}, link = {0};
    size_t capacity = 0;
    bool first = true, inner = true;
    char key[KEY];
    if (!is_utf8(text)) fail(EXIT_BAD_INPUT, "%s is not UTF-8", name);
    json j = json_open(text, size, name);
    json_expect(&j, '{');
    while (json_member(&j, &first, key, sizeof key)) {
        if (strcmp(key, "v") == 0) {
            uint64_t version = json_uint(&j);
            d.has_people = version == 2 && strstr(name, "table.json") != NULL;
            d.link.is_present = version == 2 && !d.has_people;
            if (version != 1 && version != 2)
                json_fail(&j, "written by a newer Roost; use its guest");
        } else if (strcmp(key, "output") == 0) d.output = read_column(&j);
        else if (strcmp(key, "rows") == 0) d.rows = json_number(&j);
        else if (strcmp(key, "source") == 0) d.source = json_text(&j);
        else if (strcmp(key, "extended") == 0) d.is_extended = read_flag(&j);
        else if (strcmp(key, "empty") == 0) d.empty = read_strings(&j);
        else if (strcmp(key, "optional") == 0) optional = j, json_skip(&j);
        else if (strcmp(key, "yes_no") == 0) yes_no = j, json_skip(&j);
        else if (strcmp(key, "zero_one") == 0) zero_one = j, json_skip(&j);
        else if (strcmp(key, "log_link") == 0) link = j, json_skip(&j);
        else if (strcmp(key, "inputs") == 0) {
            json_expect(&j, '[');
            while (json_element(&j, &inner)) {
                if (d.count == capacity) {
                    capacity = capacity == 0 ? 16 : 2 * capacity;
                    d.inputs = reallocate(d.inputs, capacity, sizeof *d.inputs, "the columns");
                }
                d.inputs[d.count++] = read_column(&j);
            }
        } else json_skip(&j);
    }
    json_finish(&j);
    if (d.count == 0 || d.output.name == NULL) {
        fail(EXIT_BAD_INPUT, "%s lacks \"inputs\" or \"output\"", name);
    }
    if (optional.at != NULL) read_optional(&optional, &d);
    if (yes_no.at != NULL) read_yes_no(&yes_no, &d);
    if (zero_one.at != NULL) read_zero_one(&zero_one, &d);
    if (d.link.is_present && link.at == NULL) {
        fail(EXIT_BAD_INPUT, "%s was written by a newer Roost; use its guest", name);
    }
    if (d.link.is_present) read_log_link(&link, &d);
    else if (!d.output.is_categorical) d.series = parse_series_label(d.output.name);
    for (size_t at = 0; at < d.count; at++) widen_series(&d.series, d.inputs[at].name);
    return d;
}

size_t find_text(const string_list *t, const char *text) {
    size_t at = 0;
    while (at < t->count && strcmp(t->items[at], text) != 0) at++;
    return at;
}

size_t find_category(const string_list *t, const char *word) {
    size_t exact = find_text(t, word), match = t->count, count = 0;
    if (exact < t->count) return exact;
    for (size_t at = 0; at < t->count; at++) {
        if (!texts_match(t->items[at], word)) continue;
        match = at;
        count++;
    }
    if (count > 1) return t->count; /* ambiguous: the model distinguishes these spellings */
    const char *other = count == 0 ? boolean_synonym(word) : NULL;
    return other == NULL ? match : find_text(t, other);
}

size_t find_column_category(const column *c, const char *word) {
    size_t index = find_category(&c->words, word);
    int value = index < c->words.count || c->yes_no.count == 0 ? -1 : parse_yes_no(word);
    return value < 0 ? index : find_text(&c->words, c->yes_no.items[value]);
}

table_schema read_schema_file(const char *path) {
    file_bytes file = read_file(path, hint);
    return parse_schema(file.bytes, file.size, path);
}

static npy read_either(const char *name, const char *plain, const char *other) {
    char *path = allocate(PATH_CAPACITY, 1, "a path");
    snprintf(path, PATH_CAPACITY, DATA_DIR "/%s/%s", name, plain);
    if (!is_file(path)) snprintf(path, PATH_CAPACITY, DATA_DIR "/%s/%s", name, other);
    return npy_read(path, hint);
}

npy read_features(const char *name) { return read_either(name, "x.npy", "features.npy"); }

npy read_label_column(const char *name) {
    npy y = read_either(name, "y.npy", "label.npy");
    if (y.columns != 1) {
        fail(EXIT_BAD_INPUT, "%s must have one column; import the table again", y.path);
    }
    return y;
}

const column *find_input(const table_schema *table, const char *name) {
    for (size_t at = 0; at < table->count; at++) {
        const column *c = &table->inputs[at];
        if (!c->is_ignored && strcmp(c->name, name) == 0) return c;
    }
    return NULL;
}

size_t class_of_row(const npy *y, size_t row, const column *label) {
    double value = npy_real(y, row);
    size_t classes = label->words.count, c = 0;
    if (label->numbers == NULL) c = value >= 0 && value < (double)classes ? (size_t)value : classes;
    else
        while (c < classes && label->numbers[c] != value) c++;
    if (c >= classes) {
        fail_sensitive("%s: row %zu has a class that is not in table.json", y->path, row);
    }
    return c;
}

size_t *count_classes(const npy *y, const uint32_t *people, const column *label) {
    size_t *counts = allocate(label->words.count, sizeof *counts, "the classes");
    size_t *previous = allocate(label->words.count, sizeof *previous, "the classes");
    for (size_t row = 0; row < y->rows; row++) {
        size_t c = class_of_row(y, row, label);
        counts[c] += is_new_person(people, row, &previous[c]);
    }
    return counts;
}

unknown_classes find_unknown_classes(const npy *y, const uint32_t *people, const column *label,
                                     const column *expected, bool limits_rare) {
    size_t *counts = count_classes(y, people, label);
    bool *is_unknown = allocate(label->words.count, sizeof *is_unknown, "the classes");
    const char *last = NULL;
    for (size_t c = 0; c < label->words.count; c++) {
        if (find_column_category(expected, label->words.items[c]) < expected->words.count)
            continue;
        if (counts[c] > 0) last = label->words.items[c];
        if (counts[c] >= MIN_PEOPLE) return (unknown_classes){last, true, true};
        is_unknown[c] = true;
    }
    size_t total = 0, previous = 0, affected = 0, previous_affected = 0, kept_rows = 0;
    for (size_t row = 0; last != NULL && row < y->rows; row++) {
        total += is_new_person(people, row, &previous);
        if (!is_unknown[class_of_row(y, row, label)]) kept_rows++;
        else affected += is_new_person(people, row, &previous_affected);
    }
    bool are_few = !limits_rare || affected < MIN_PEOPLE || affected <= total / 10;
    return (unknown_classes){last, false, last != NULL && !(are_few && kept_rows > 0)};
}
