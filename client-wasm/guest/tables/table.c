#include "table.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "column_matching.h"
#include "../data/people.h"
#include "../base/random.h"

enum { PATH_CAPACITY = 256, MAX_NAMES_SIZE = 1000 };

static bool has_file(const char *name, const char *file) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s/%s", name, file);
    return is_file(path);
}

void require_label(const char *name) {
    if (!has_file(name, "analysis.json") || has_file(name, "table.json") || has_file(name, "x.npy"))
        return;
    fail(EXIT_BAD_INPUT,
         "the table in %s has no label, so it cannot be trained on; repeat `roost data import` "
         "with --label COLUMN --replace",
         name);
}

uint32_t *read_table_people(const char *name, const table_schema *table, size_t rows) {
    uint32_t *people = read_people(name, rows);
    if (people == NULL && table->has_people) {
        fail(EXIT_BAD_INPUT, "the table in %s has an id, but no subjects.npy; import it again", name);
    }
    return people;
}

const char *samples_path(const char *name) {
    if (!has_file(name, "table.json") || !has_file(name, "subjects.npy"))
        return dataset_path(name, "x.npy");
    table_schema table = read_schema_file(dataset_path(name, "table.json"));
    bool is_plain = table.has_people;
    for (size_t at = 0; at < table.count; at++) {
        is_plain &= !table.inputs[at].is_categorical && table.inputs[at].count == table.rows;
    }
    return dataset_path(name, is_plain ? "features.npy" : "x.npy");
}

static float scaled(const npy *from, size_t row, double value, const column *expected) {
    float number = (float)((value - expected->mean) / expected->scale);
    if (isfinite(number)) return number;
    fail_sensitive("%s has a value of %s that is out of the model's range" FOR_OWNER "row %zu has %g",
                   from->path, expected->name, row, value);
}

/* Encodes one schema column into `out`, whose rows are `stride` values apart. */
static void encode(const npy *x, size_t from, const column *local, const column *expected,
                   float *out, size_t stride) {
    int32_t *indexes = expected->is_categorical ? match_categories(local, expected) : NULL;
    for (size_t row = 0; row < x->rows; row++, out += stride) {
        double value = npy_real(x, row * x->columns + from);
        if (isnan(value)) continue; /* missing: zeros encode the mean, or no category */
        if (indexes == NULL) {
            *out = scaled(x, row, value, expected);
        } else {
            int32_t category = map_category(indexes, local->words.count, value);
            if (category >= 0) out[category] = 1;
        }
    }
}

/* Marks the `count` encoded values of an input in each row that lacks it. NULL `x`: all rows do. */
static void mark_missing(const npy *x, size_t rows, size_t from, bool *out, size_t count,
                         size_t stride) {
    for (size_t row = 0; row < rows; row++, out += stride) {
        if (x == NULL || isnan(npy_real(x, row * x->columns + from))) memset(out, true, count);
    }
}

/* Like encode(), for trees. `out` starts as NaN. */
static void encode_raw(const npy *x, size_t from, const column *local, const column *expected,
                       float *out, size_t stride) {
    int32_t *indexes = expected->is_categorical ? match_categories(local, expected) : NULL;
    for (size_t row = 0; row < x->rows; row++, out += stride) {
        double value = npy_real(x, row * x->columns + from);
        if (isnan(value)) continue;
        if (indexes == NULL) {
            *out = (float)value;
        } else {
            int32_t category = map_category(indexes, local->words.count, value);
            if (category >= 0) *out = (float)category;
        }
    }
}

/* Returns whether the rows of unknown classes are dropped before the held-out split (TABLE-076).
 * Training fails if the model lacks a class that is too common to skip. */
static bool drops_unknown_rows(const npy *y, const uint32_t *people, const column *local,
                               const table_schema *expected, bool is_trees, table_use use) {
    bool hides_names = use.is_private || expected->source != NULL;
    unknown_classes unknown = find_unknown_classes(y, people, local, &expected->output, hides_names);
    if (!unknown.prevents_training) {
        if (use.has_noise) return use.is_training || !use.keeps_all_rows;
        return hides_names && !(is_trees || expected->is_extended || use.keeps_all_rows);
    }
    if (!use.is_training) return false;
    static const char fix[] = "add it with `roost model extend`";
    if (hides_names || !unknown.is_common) {
        fail_sensitive("%s has rows with a class of %s that the model does not know; %s" FOR_OWNER
                       "it is %s",
                       y->path, local->name, fix, unknown.name);
    }
    fail_sensitive("%s has rows with %s = %s, a class that the model does not know; %s", y->path,
                   local->name, unknown.name, fix);
}

/* Sets the labels of `d`. Rows of unknown classes are dropped, or get UNKNOWN_LABEL. */
static void label_rows(dataset *d, float *encoded, uint32_t *people, const npy *y,
                       const column *local, const column *expected, bool drops_unknown) {
    int32_t *indexes = match_categories(local, expected);
    size_t count = 0, width = d->features;
    d->labels = allocate(y->rows, sizeof *d->labels, y->path);
    for (size_t row = 0; row < y->rows; row++) {
        int32_t label = indexes[class_of_row(y, row, local)];
        if (label < 0 && drops_unknown) continue;
        if (count < row)
            memcpy(encoded + count * width, encoded + row * width, width * sizeof *encoded);
        if (people != NULL) people[count] = people[row];
        d->labels[count++] = label < 0 ? UNKNOWN_LABEL : (uint32_t)label;
    }
    d->count = d->x.rows = count;
}

static float *scale_targets(const npy *y, const column *expected) {
    float *targets = allocate(y->rows, sizeof *targets, y->path);
    for (size_t row = 0; row < y->rows; row++) {
        targets[row] = scaled(y, row, npy_real(y, row), expected);
    }
    return targets;
}

/* A truncated list ends with a hash, so that lists that differ only at the end stay distinct. */
const char *column_names(const char *name) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s/table.json", name);
    if (!is_file(path)) return NULL;
    table_schema table = read_schema_file(path);
    size_t size = 1;
    for (size_t i = 0; i < table.count; i++) size += strlen(table.inputs[i].name) + 2;
    char *names = allocate(size, 1, "the names of columns"), *end = names;
    for (size_t i = 0; i < table.count; i++) {
        end += sprintf(end, "%s%s", i == 0 ? "" : ", ", table.inputs[i].name);
    }
    if (size <= MAX_NAMES_SIZE) return names;
    uint64_t hash = derived_seed(names, "");
    char *cut = names + MAX_NAMES_SIZE - 32;
    while (((unsigned char)*cut & 0xC0) == 0x80) cut--; /* not within a character */
    sprintf(cut, "… %016llx", (unsigned long long)hash);
    return names;
}

dataset load_table(const char *name, const char *schema, size_t inputs, size_t outputs,
                   bool is_raw, table_use use) {
    char path[PATH_CAPACITY];
    snprintf(path, sizeof path, DATA_DIR "/%s/table.json", name);
    table_schema table = read_schema_file(path);
    table_schema expected = parse_schema(schema, strlen(schema), "the model's schema");
    if (expected.link.is_present && !(is_raw && expected.link.variance_power > 0)) {
        fail(EXIT_BAD_INPUT, "this model is a published regression with a log link, so it can only "
                             "predict; fit it again with `roost stats`, or use another --model");
    }
    reconcile_table(&table, &expected);
    size_t width = 0;
    for (size_t i = 0; i < expected.count; i++) width += encoded_width(&expected.inputs[i], is_raw);
    size_t classes = expected.output.is_categorical ? expected.output.words.count : 1;
    if (detects_anomalies(expected.series)) classes = width;
    if (width != inputs || classes != outputs) {
        fail(EXIT_BAD_INPUT,
             "the model's schema has %zu inputs and %zu outputs, its layers have %zu and %zu",
             width, classes, inputs, outputs);
    }
    check_label(&table, &expected.output, path);
    npy x = read_features(name), y = read_label_column(name);
    if (x.rows == 0 || x.rows != y.rows || x.columns != table.count) {
        fail(EXIT_BAD_INPUT, "%s and %s do not match; import the table again", x.path, y.path);
    }
    float *encoded =
        allocate(checked_mul(x.rows, width, "the table"), sizeof *encoded, "the table");
    for (size_t i = 0; is_raw && i < x.rows * width; i++) encoded[i] = NAN;
    bool *is_missing =
        detects_anomalies(expected.series) ? allocate(x.rows * width, sizeof(bool), "the table") : NULL;
    for (size_t i = 0, at = 0; i < expected.count; i++) {
        const column *input = &expected.inputs[i];
        size_t input_count = encoded_width(input, is_raw);
        const column *local = match_input(&table, input, path);
        if (local == NULL) { /* empty column */
            if (is_missing != NULL) mark_missing(NULL, x.rows, 0, is_missing + at, input_count, width);
            at += input_count;
            continue;
        }
        size_t from = (size_t)(local - table.inputs);
        if (is_missing != NULL) mark_missing(&x, x.rows, from, is_missing + at, input_count, width);
        (is_raw ? encode_raw : encode)(&x, from, local, input, encoded + at, width);
        at += input_count;
    }
    uint32_t *people = read_table_people(name, &table, x.rows);
    dataset d = {.x = x, .count = x.rows, .features = width, .scale = 1, .people = people};
    d.x.kind = 'f';
    d.x.item_size = sizeof *encoded;
    d.x.columns = width;
    d.x.data = (const unsigned char *)encoded;
    d.is_missing = is_missing;
    d.target_size = 1;
    d.is_regression = !expected.output.is_categorical;
    if (expected.output.is_categorical) {
        d.classes = classes == 1 ? 2 : classes;
        bool drops_unknown = drops_unknown_rows(&y, people, &table.output, &expected, is_raw, use);
        label_rows(&d, encoded, people, &y, &table.output, &expected.output, drops_unknown);
    } else {
        d.targets = scale_targets(&y, &expected.output);
        d.unit = expected.output.scale;
        d.span = table.series.span;
        d.predicts_change = table.series.target != NULL;
        d.no_change = (float)(-expected.output.mean / expected.output.scale);
    }
    return d;
}
