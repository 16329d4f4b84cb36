#include "table.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "alike.h"
#include "json.h"
#include "random.h"
#include "text.h"

enum { PATH_CAPACITY = 256, KEY = 16, MOST_NAMES = 1000 };

static const char cure[] = "`roost data import` makes it from a table";

typedef struct {
    char **items;
    size_t count;
} texts;

typedef struct {
    char *name, *unit; /* the unit may be NULL */
    texts words; /* of a column of words, or classes of the label */
    bool has_words;
    double *numbers; /* each class's number in y.npy; NULL: its place */
    double mean, scale;
} column;

typedef struct {
    column *inputs, output;
    size_t count;
    texts empty; /* columns in which no row has a value */
} description;

static texts read_texts(json *j) {
    texts t = {0};
    size_t room = 0;
    bool first = true;
    json_expect(j, '[');
    while (json_element(j, &first)) {
        if (t.count == room) {
            room = room == 0 ? 16 : 2 * room;
            t.items = reallocate(t.items, room, sizeof *t.items, "the words of a column");
        }
        t.items[t.count++] = json_text(j);
    }
    return t;
}

static double *read_numbers(json *j, const texts *classes) {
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

static column read_column(json *j) {
    column c = {.scale = 1};
    bool first = true;
    char key[KEY];
    json_expect(j, '{');
    while (json_member(j, &first, key, sizeof key)) {
        if (strcmp(key, "name") == 0) c.name = json_text(j);
        else if (strcmp(key, "unit") == 0) c.unit = json_text(j);
        else if (strcmp(key, "words") == 0 || strcmp(key, "classes") == 0) {
            if (c.has_words) json_fail(j, "a column's words are there twice");
            c.words = read_texts(j);
            c.has_words = true;
        } else if (strcmp(key, "numbers") == 0) c.numbers = read_numbers(j, &c.words);
        else if (strcmp(key, "mean") == 0) c.mean = json_number(j);
        else if (strcmp(key, "scale") == 0) c.scale = json_number(j);
        else json_skip(j);
    }
    if (c.name == NULL) json_fail(j, "a column has no \"name\"");
    if (!(c.scale > 0) || !isfinite(c.scale) || !isfinite(c.mean)) {
        json_fail(j, "a column's \"scale\" must be above 0");
    }
    return c;
}

static description read_description(const char *text, size_t size, const char *name) {
    description d = {0};
    size_t room = 0;
    bool first = true, inner = true;
    char key[KEY];
    if (!is_utf8(text)) fail(EXIT_BAD_INPUT, "%s is not UTF-8", name);
    json j = json_open(text, size, name);
    json_expect(&j, '{');
    while (json_member(&j, &first, key, sizeof key)) {
        if (strcmp(key, "v") == 0) {
            if (json_whole(&j) != 1) json_fail(&j, "it is of a newer Roost; use its trainer");
        } else if (strcmp(key, "output") == 0) d.output = read_column(&j);
        else if (strcmp(key, "empty") == 0) d.empty = read_texts(&j);
        else if (strcmp(key, "inputs") == 0) {
            json_expect(&j, '[');
            while (json_element(&j, &inner)) {
                if (d.count == room) {
                    room = room == 0 ? 16 : 2 * room;
                    d.inputs = reallocate(d.inputs, room, sizeof *d.inputs, "the columns");
                }
                d.inputs[d.count++] = read_column(&j);
            }
        } else json_skip(&j);
    }
    json_finish(&j);
    if (d.count == 0 || d.output.name == NULL) {
        fail(EXIT_BAD_INPUT, "%s names no \"inputs\" or no \"output\"", name);
    }
    return d;
}

/* The place of `text`, or `t->count`. */
static size_t find(const texts *t, const char *text) {
    size_t at = 0;
    while (at < t->count && strcmp(t->items[at], text) != 0) at++;
    return at;
}

/* The place of a word in a model, which may have it in another spelling, or `t->count`. */
static size_t find_word(const texts *t, const char *word) {
    size_t exact = find(t, word), place = t->count, count = 0;
    if (exact < t->count) return exact;
    for (size_t at = 0; at < t->count; at++) {
        if (!are_alike(t->items[at], word)) continue;
        place = at;
        count++;
    }
    if (count > 1) return t->count; /* the model tells them apart */
    const char *other = count == 0 ? yes_or_no(word) : NULL;
    return other == NULL ? place : find(t, other);
}

static size_t find_column(const description *table, const char *name, const char *path) {
    for (size_t at = 0; at < table->count; at++) {
        if (strcmp(table->inputs[at].name, name) == 0) return at;
    }
    char have[200] = "";
    for (size_t at = 0; at < table->count; at++) {
        size_t used = strlen(have);
        snprintf(have + used, sizeof have - used, "%s%s", at == 0 ? "" : ", ",
                 table->inputs[at].name);
    }
    fail(EXIT_BAD_INPUT, "%s has no column %s, which the model takes; it has %s", path, name, have);
}

/* Refuses grams where the model learned from kilograms. Tables that name no unit are trusted. */
static void check_unit(const column *here, const column *wanted, const char *path) {
    if (here->unit == NULL || wanted->unit == NULL || strcmp(here->unit, wanted->unit) == 0) return;
    fail(EXIT_BAD_INPUT, "%s has column %s in %s, the model takes it in %s", path, here->name,
         here->unit, wanted->unit);
}

/* For each local word the input that stands for it, or -1. */
static int32_t *match_words(const column *here, const column *wanted) {
    int32_t *places = allocate(here->words.count + 1, sizeof *places, "the words of a column");
    for (size_t w = 0; w < here->words.count; w++) {
        size_t found = find_word(&wanted->words, here->words.items[w]);
        places[w] = found < wanted->words.count ? (int32_t)found : -1;
    }
    return places;
}

static float scaled(const npy *from, size_t row, double value, const column *wanted) {
    float number = (float)((value - wanted->mean) / wanted->scale);
    if (isfinite(number)) return number;
    fail_about_samples("%s: row %zu has %g as %s, which is out of the model's range", from->path,
                       row, value, wanted->name);
}

/* Writes one column of the schema to `out`, whose rows are `stride` numbers apart. */
static void encode(const npy *x, size_t from, const column *here, const column *wanted, float *out,
                   size_t stride) {
    int32_t *places = wanted->has_words ? match_words(here, wanted) : NULL;
    for (size_t row = 0; row < x->rows; row++, out += stride) {
        double value = npy_real(x, row * x->columns + from);
        if (isnan(value)) continue; /* the mean, or no word: all zeros */
        if (places == NULL) {
            *out = scaled(x, row, value, wanted);
        } else if (value >= 0 && value < (double)here->words.count && places[(size_t)value] >= 0) {
            out[places[(size_t)value]] = 1;
        }
    }
}

static npy read_either(const char *name, const char *plain, const char *other) {
    static char paths[2][PATH_CAPACITY];
    static int used;
    char *path = paths[used++ % 2];
    snprintf(path, PATH_CAPACITY, DATA_DIR "/%s/%s", name, plain);
    if (!is_file(path)) snprintf(path, PATH_CAPACITY, DATA_DIR "/%s/%s", name, other);
    return npy_read(path, cure);
}

static uint32_t *number_classes(const npy *y, const column *here, const column *wanted) {
    uint32_t *labels = allocate(y->rows, sizeof *labels, y->path);
    int32_t *places = match_words(here, wanted);
    for (size_t c = 0; c < here->words.count; c++) {
        if (places[c] >= 0) continue;
        fail_about_samples("%s has rows with %s = %s, a class that the model does not know",
                           y->path, here->name, here->words.items[c]);
    }
    for (size_t row = 0; row < y->rows; row++) {
        double value = npy_real(y, row);
        size_t c = 0;
        if (here->numbers == NULL) {
            c = value >= 0 && value < (double)here->words.count ? (size_t)value : here->words.count;
        } else while (c < here->words.count && here->numbers[c] != value) c++;
        if (c >= here->words.count) {
            fail_about_samples("%s: row %zu is of no class that table.json names", y->path, row);
        }
        labels[row] = (uint32_t)places[c];
    }
    return labels;
}

static float *scale_targets(const npy *y, const column *wanted) {
    float *targets = allocate(y->rows, sizeof *targets, y->path);
    for (size_t row = 0; row < y->rows; row++) {
        targets[row] = scaled(y, row, npy_real(y, row), wanted);
    }
    return targets;
}

/* Cut names may be equal where columns are not, so what is cut off is told by its hash. */
const char *names_of_columns(const char *name) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s/table.json", name);
    if (!is_file(path)) return NULL;
    file_bytes file = read_file(path, cure);
    description table = read_description(file.bytes, file.size, path);
    size_t size = 1;
    for (size_t i = 0; i < table.count; i++) size += strlen(table.inputs[i].name) + 2;
    char *names = allocate(size, 1, "the names of columns"), *end = names;
    for (size_t i = 0; i < table.count; i++) {
        end += sprintf(end, "%s%s", i == 0 ? "" : ", ", table.inputs[i].name);
    }
    if (size <= MOST_NAMES) return names;
    uint64_t hash = derived_seed(names, "");
    char *cut = names + MOST_NAMES - 32;
    while (((unsigned char)*cut & 0xC0) == 0x80) cut--; /* not within a character */
    sprintf(cut, "… %016llx", (unsigned long long)hash);
    return names;
}

void copy_description(const char *name) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s", name);
    if (!is_directory(path)) fail(EXIT_BAD_INPUT, "no data at %s; %s", path, cure);
    snprintf(path, sizeof path, DATA_DIR "/%s/table.json", name);
    if (!is_file(path)) {
        fail(EXIT_BAD_INPUT, "the data in %s has no names of columns; import the table again", name);
    }
    file_bytes file = read_file(path, cure);
    read_description(file.bytes, file.size, path);
    FILE *out = fopen(OUT_DIR "/table", "wb");
    if (out == NULL || fwrite(file.bytes, 1, file.size, out) != file.size || fclose(out) != 0) {
        fail(EXIT_RESOURCES, "cannot write %s; the task needs a writable /out", OUT_DIR "/table");
    }
}

dataset load_table(const char *name, const char *schema, size_t inputs, size_t outputs) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s/table.json", name);
    file_bytes file = read_file(path, cure);
    description table = read_description(file.bytes, file.size, path);
    description wanted = read_description(schema, strlen(schema), "the model's schema");
    size_t width = 0;
    for (size_t i = 0; i < wanted.count; i++) {
        width += wanted.inputs[i].has_words ? wanted.inputs[i].words.count : 1;
    }
    size_t classes = wanted.output.has_words ? wanted.output.words.count : 1;
    if (width != inputs || classes != outputs) {
        fail(EXIT_BAD_INPUT,
             "the model's schema has %zu inputs and %zu outputs, its layers have %zu and %zu",
             width, classes, inputs, outputs);
    }
    if (strcmp(table.output.name, wanted.output.name) != 0 ||
        table.output.has_words != wanted.output.has_words) {
        fail(EXIT_BAD_INPUT, "%s is about %s (%s), the model predicts %s (%s)", path,
             table.output.name, table.output.has_words ? "classes" : "a number",
             wanted.output.name, wanted.output.has_words ? "classes" : "a number");
    }
    check_unit(&table.output, &wanted.output, path);
    npy x = read_either(name, "x.npy", "features.npy"), y = read_either(name, "y.npy", "label.npy");
    if (x.rows == 0 || x.rows != y.rows || x.columns != table.count || y.columns != 1) {
        fail(EXIT_BAD_INPUT, "%s and %s do not belong together; import the table again", x.path,
             y.path);
    }
    float *encoded = allocate(checked_mul(x.rows, width, "the table"), sizeof *encoded, "the table");
    for (size_t i = 0, at = 0; i < wanted.count; i++) {
        const column *each = &wanted.inputs[i];
        size_t inputs_of_it = each->has_words ? each->words.count : 1;
        if (find(&table.empty, each->name) < table.empty.count) { /* the mean, or no word */
            at += inputs_of_it;
            continue;
        }
        size_t from = find_column(&table, each->name, path);
        const column *here = &table.inputs[from];
        if (here->has_words != each->has_words) {
            fail(EXIT_BAD_INPUT, "%s has %s in column %s, where the model takes %s", path,
                 here->has_words ? "words" : "numbers", each->name,
                 each->has_words ? "words" : "numbers");
        }
        check_unit(here, each, path);
        encode(&x, from, here, each, encoded + at, width);
        at += inputs_of_it;
    }
    dataset d = {.x = x, .count = x.rows, .features = width, .scale = 1};
    d.x.kind = 'f';
    d.x.item_size = sizeof *encoded;
    d.x.columns = width;
    d.x.data = (const unsigned char *)encoded;
    if (wanted.output.has_words) d.labels = number_classes(&y, &table.output, &wanted.output);
    else {
        d.targets = scale_targets(&y, &wanted.output);
        d.unit = wanted.output.scale;
    }
    return d;
}
