#include "preparation.h"

#include <stdlib.h>
#include <string.h>

#include "../base/buffer.h"
#include "../formats/json.h"
#include "model_data.h"
#include "people.h"
#include "../base/random.h"
#include "../tables/table_schema.h"
#include "../formats/text.h"

/* This code runs once, and the guest's size is limited. */
#ifdef __clang__
#pragma clang attribute push(__attribute__((minsize)), apply_to = function)
#endif

enum { KEY = 16, DIGEST = 40, BYTE_TOKENS = 256, MAX_DIGITS = 9, MAX_COLUMNS_SIZE = 1000 };

static const char fix[] = "import the data again with `roost data import --model`";

/* A dataset.json or a model's input. Each text is empty if its key is absent. */
typedef struct {
    char kind[KEY], tokenizer[DIGEST];
    string_list classes, columns, targets;
    buffer mean, scale; /* float64 values */
    size_t samples, held_out;
} description;

static void read_reals(json *j, buffer *values) {
    json_expect(j, '[');
    for (bool first = true; json_element(j, &first);) {
        double value = json_number(j) + 0.0; /* -0 becomes 0 */
        append_bytes(values, &value, sizeof value);
    }
}

static size_t read_count(json *j) {
    uint64_t count = json_uint(j);
    if (count > UINT32_MAX) json_fail(j, "a count is too large");
    return (size_t)count;
}

/* A dataset has a tokenizer's digest, and a model has its definition. */
static void read_tokenizer(json *j, char digest[DIGEST]) {
    if (json_peek(j) == '"') {
        json_string(j, digest, DIGEST);
        return;
    }
    char key[KEY], type[KEY] = "";
    size_t size = 0;
    uint64_t hash = FNV_OFFSET;
    json_expect(j, '{');
    for (bool first = true; json_member(j, &first, key, sizeof key);) {
        if (strcmp(key, "type") == 0) json_string(j, type, sizeof type);
        else if (strcmp(key, "size") == 0) size = read_count(j);
        else if (strcmp(key, "words") == 0) {
            json_expect(j, '[');
            for (bool first_word = true; json_element(j, &first_word);) {
                char *word = json_text(j);
                hash = fnv1a(fnv1a(hash, word), "\n");
                free(word);
            }
        } else json_skip(j);
    }
    if (strcmp(type, "hash") == 0) snprintf(digest, DIGEST, "hash:%zu", size);
    else if (strcmp(type, "vocabulary") != 0) strcpy(digest, type);
    else snprintf(digest, DIGEST, "vocabulary:%016llx", (unsigned long long)hash);
}

static description parse_description(const char *text, size_t size, const char *name) {
    description d = {0};
    char key[KEY];
    if (!is_utf8(text)) fail(EXIT_BAD_INPUT, "%s is not UTF-8", name);
    json j = json_open(text, size, name);
    json_expect(&j, '{');
    for (bool first = true; json_member(&j, &first, key, sizeof key);) {
        if (strcmp(key, "v") == 0) {
            if (json_uint(&j) != 1) json_fail(&j, "written by a newer Roost; use its guest");
        } else if (strcmp(key, "kind") == 0) json_string(&j, d.kind, sizeof d.kind);
        else if (strcmp(key, "tokenizer") == 0) read_tokenizer(&j, d.tokenizer);
        else if (strcmp(key, "classes") == 0) d.classes = read_strings(&j);
        else if (strcmp(key, "columns") == 0) d.columns = read_strings(&j);
        else if (strcmp(key, "targets") == 0) d.targets = read_strings(&j);
        else if (strcmp(key, "mean") == 0) read_reals(&j, &d.mean);
        else if (strcmp(key, "scale") == 0) read_reals(&j, &d.scale);
        else if (strcmp(key, "samples") == 0) d.samples = read_count(&j);
        else if (strcmp(key, "held_out") == 0) d.held_out = read_count(&j);
        else json_skip(&j);
    }
    json_finish(&j);
    return d;
}

/* Returns no bytes if the file is absent, or is another tool's: JSON without `v` and `kind`. */
static file_bytes read_description_file(const char *path) {
    if (!is_file(path)) return (file_bytes){0};
    file_bytes file = read_file(path, fix);
    json j = json_open(file.bytes, file.size, path);
    char key[KEY];
    if (json_peek(&j) == '{') {
        json_expect(&j, '{');
        for (bool first = true; json_member(&j, &first, key, sizeof key); json_skip(&j)) {
            if (strcmp(key, "v") == 0 || strcmp(key, "kind") == 0) return file;
        }
    } else json_skip(&j);
    json_finish(&j);
    return (file_bytes){0};
}

static const char *joined(const string_list *names) {
    buffer text = {0};
    for (size_t i = 0; i < names->count; i++) {
        append_text(&text, "%s%s", i == 0 ? "" : ", ", names->items[i]);
    }
    append_bytes(&text, "", 1);
    return text.bytes;
}

static void require_equal(const char *path, const char *what, const char *actual,
                          const char *expected) {
    if (strcmp(actual, expected) == 0) return;
    fail(EXIT_BAD_INPUT, "%s has the %s \"%.120s\", but the model needs \"%.120s\"; %s", path, what,
         actual, expected, fix);
}

static bool buffers_equal(buffer a, buffer b) {
    return a.size == b.size && (a.size == 0 || memcmp(a.bytes, b.bytes, a.size) == 0);
}

/* Returns the columns if only the coordinator can compare them with those of other devices. */
static const char *check_series(const char *path, const description *data,
                                const description *expected, bool forecasts, bool is_summed) {
    if (!buffers_equal(data->mean, expected->mean) || !buffers_equal(data->scale, expected->scale)) {
        fail(EXIT_BAD_INPUT, "%s is not scaled with the model's means and scales; %s", path, fix);
    }
    const char *columns = joined(&data->columns), *targets = joined(&data->targets);
    if (expected->columns.count > 0) {
        require_equal(path, "columns", columns, joined(&expected->columns));
    }
    if (expected->targets.count > 0 || data->targets.count > 0) {
        require_equal(path, "targets", targets,
                      expected->targets.count > 0 ? joined(&expected->targets)
                      : forecasts                 ? columns
                                                  : "");
    }
    if (expected->columns.count > 0) return NULL;
    if (!is_summed && strlen(columns) <= MAX_COLUMNS_SIZE) return columns;
    for (size_t i = 1; i < data->columns.count; i++) {
        if (strcmp(data->columns.items[i - 1], data->columns.items[i]) < 0) continue;
        fail(EXIT_BAD_INPUT, "the model does not name its columns, so their order in %s cannot be "
                             "checked; create it with `roost model init --torch --columns`", path);
    }
    return NULL;
}

static const forecast_columns *describe_forecast(const description *data) {
    const string_list *targets = data->targets.count > 0 ? &data->targets : &data->columns;
    if (targets->count == 0) return NULL;
    forecast_columns *f = allocate(1, sizeof *f + targets->count * sizeof *f->targets, "the targets");
    f->columns = data->columns.count, f->count = targets->count;
    for (size_t t = 0; t < f->count; t++) {
        size_t at = f->targets[t].column = find_text(&data->columns, targets->items[t]);
        if (at == f->columns) return NULL;
        bool is_scaled = data->scale.size == f->columns * sizeof(double);
        f->targets[t].scale = is_scaled ? ((const double *)(const void *)data->scale.bytes)[at] : 1;
    }
    return f;
}

static bool is_integer(const char *name) {
    size_t digits = strspn(name, "0123456789");
    return digits > 0 && digits <= MAX_DIGITS && name[digits] == '\0';
}

/* Returns the model's index of each class, which is out of range if the model lacks it. */
static uint32_t *match_classes(const char *path, const string_list *local,
                               const string_list *names) {
    uint32_t *indexes = allocate(local->count, sizeof *indexes, "the classes");
    for (size_t i = 0; i < local->count; i++) {
        const char *name = local->items[i];
        if (names->count > 0) indexes[i] = (uint32_t)find_category(names, name);
        else if (is_integer(name)) indexes[i] = (uint32_t)strtol(name, NULL, 10);
        else {
            fail_sensitive("the model has no class names to match those of %s by; create it with "
                           "`roost model init --torch --classes`, or number the classes from 0",
                           path);
        }
    }
    return indexes;
}

/* The message leaves the device, so it names no rare class, and none in a secure sum. */
_Noreturn static void reject_class(const char *path, const char *name, size_t people,
                                   bool is_summed) {
    if (is_summed || people < MIN_PEOPLE) {
        fail_sensitive("%s has a class that the model lacks; to see which, %s" FOR_OWNER "it is %s",
                       path, fix, name);
    }
    fail_sensitive("%s has the class \"%.120s\", which the model lacks; rename or remove it, and %s",
                   path, name, fix);
}

static const npy *map_labels(const char *name, const char *path, const string_list *local,
                             const string_list *names, size_t count, bool is_summed) {
    if (names->count > 0 && names->count != count) {
        fail(EXIT_BAD_INPUT, "the model names %zu classes but has %zu; convert it again",
             names->count, count);
    }
    uint32_t *indexes = match_classes(path, local, names);
    npy *y = allocate(1, sizeof *y, "the labels");
    *y = npy_read(dataset_path(name, "y.npy"), fix);
    uint32_t *labels = read_labels(y, 0, y->columns, local->count, NULL);
    const uint32_t *subjects = read_people(name, y->rows);
    size_t *people = allocate(local->count, sizeof *people, "the classes");
    size_t *previous = allocate(local->count, sizeof *previous, "the classes");
    for (size_t i = 0; i < y->rows * y->columns; i++) {
        people[labels[i]] += is_new_person(subjects, i / y->columns, &previous[labels[i]]);
        labels[i] = indexes[labels[i]];
    }
    for (size_t i = 0; i < local->count; i++) {
        if (people[i] == 0 || indexes[i] < count) continue;
        reject_class(path, local->items[i], people[i], is_summed);
    }
    y->kind = 'u', y->item_size = sizeof *labels, y->is_uint8 = false;
    y->data = (const unsigned char *)labels;
    return y;
}

static size_t class_count(const model *m, const graph_info *info) {
    if (info == NULL) return classes(&m->net);
    bool is_binary = info->loss == GRAPH_BCE || info->loss == GRAPH_BCE_WITH_LOGITS;
    return is_binary && info->output_size == 1 ? 2 : info->classes;
}

static description model_description(const model *m, const graph_info *info) {
    description d = {0};
    if (m->input != NULL) d = parse_description(m->input, strlen(m->input), "the model's input");
    if (info == NULL || !info->has_token_input) return d;
    strcpy(d.kind, "text");
    if (*d.tokenizer != '\0') return d;
    if (info->vocabulary == BYTE_TOKENS) strcpy(d.tokenizer, "bytes");
    else snprintf(d.tokenizer, DIGEST, "hash:%zu", info->vocabulary);
    return d;
}

preparation check_preparation(const model *m, const char *name, bool is_summed) {
    const char *path = dataset_path(name, "dataset.json");
    file_bytes file = read_description_file(path);
    if (file.bytes == NULL) return (preparation){0};
    const graph_info *info = m->graph == NULL ? NULL : graph_describe(m->graph);
    description data = parse_description(file.bytes, file.size, path);
    description expected = model_description(m, info);
    if (*expected.kind != '\0') require_equal(path, "kind", data.kind, expected.kind);
    require_equal(path, "tokenizer", data.tokenizer, expected.tokenizer);
    preparation p = {.held_out = data.held_out, .samples = data.samples};
    size_t count = class_count(m, info);
    bool reconstructs = info != NULL && is_autoencoder(info) && expected.targets.count == 0;
    if (strcmp(data.kind, "series") == 0) {
        p.columns = check_series(path, &data, &expected, count == 0 && !reconstructs, is_summed);
        if (count == 0 && !reconstructs) p.forecast = describe_forecast(&data);
    }
    bool is_text = *data.tokenizer != '\0';
    if (data.classes.count == 0 && (expected.classes.count > 0 || (count > 0 && !is_text))) {
        fail(EXIT_BAD_INPUT, "%s has no classes, but the model is a classifier; %s", path, fix);
    }
    bool predicts_tokens =
        is_text && info != NULL && expected.classes.count == 0 && count == info->vocabulary;
    if (data.classes.count > 0 && (predicts_tokens || (count == 0 && !reconstructs))) {
        fail(EXIT_BAD_INPUT, "%s has classes, but the model is not a classifier; %s", path, fix);
    }
    if (data.classes.count > 0 && count > 0) {
        p.labels = map_labels(name, path, &data.classes, &expected.classes, count, is_summed);
    }
    p.has_padded_targets = is_text && data.classes.count == 0;
    return p;
}

void require_table(const char *name) {
    buffer path = {0};
    append_text(&path, DATA_DIR "/%s/dataset.json", name);
    append_bytes(&path, "", 1);
    if (read_description_file(path.bytes).bytes == NULL) return;
    fail(EXIT_BAD_INPUT, "%s holds images, text or a time series, not a table; create a model for "
                         "it with `roost model init --torch`, and pass that as --model", name);
}

void apply_preparation(const preparation *p, dataset *d) {
    bool is_stale = p->samples > 0 && p->samples != d->count;
    if (is_stale || (p->held_out > 0 && p->held_out >= d->count)) {
        fail(EXIT_BAD_INPUT, "dataset.json does not describe %s; delete it, or %s", d->x.path, fix);
    }
    d->held_out = p->held_out;
    d->columns = p->columns;
    if (d->is_regression && d->targets != NULL) d->forecast = p->forecast;
    if (!p->has_padded_targets || d->labels == NULL) return;
    for (size_t i = 0; i < d->count * d->target_size; i++) {
        if (d->labels[i] == 0) d->labels[i] = IGNORED_LABEL;
    }
}

#ifdef __clang__
#pragma clang attribute pop
#endif
