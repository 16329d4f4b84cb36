#include "dataset.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "../tables/table.h"

enum { PATH_CAPACITY = 256 };

static const char hint[] = "`roost data import` makes x.npy and y.npy";

const char *dataset_path(const char *name, const char *file) {
    char *path = allocate(PATH_CAPACITY, 1, "a path");
    snprintf(path, PATH_CAPACITY, DATA_DIR "/%s", name);
    if (!is_directory(path)) {
        fail(EXIT_BAD_INPUT,
             "no data at %s: the proplet needs a mount called %s (`roost data import` "
             "or `roost data digits` makes one)",
             path, name);
    }
    snprintf(path, PATH_CAPACITY, DATA_DIR "/%s/%s", name, file);
    return path;
}

void check_features(const npy *x, size_t features) {
    if (x->rows == 0 || x->columns == 0)
        fail(EXIT_BAD_INPUT, "%s holds no samples; %s", x->path, hint);
    if (x->columns != features) {
        fail(EXIT_BAD_INPUT,
             "%s has %zu features per sample but the model expects %zu; use a "
             "model that matches the data",
             x->path, x->columns, features);
    }
}

void check_row_counts(const npy *x, const npy *y) {
    if (x->rows != y->rows) {
        fail_sensitive("%s has %zu samples but %s has %zu labels; the counts must match", x->path,
                       x->rows, y->path, y->rows);
    }
}

uint32_t *read_labels(const npy *y, size_t first, size_t count, size_t classes,
                      const int32_t *ignored) {
    if (y->kind == 'f') {
        fail(EXIT_BAD_INPUT, "%s holds floats; save its labels as integers with .astype('<i8')",
             y->path);
    }
    uint32_t *labels = allocate(y->rows * count, sizeof *labels, y->path);
    for (size_t i = 0; i < y->rows * count; i++) {
        int64_t label = npy_integer(y, i / count * y->columns + first + i % count);
        bool is_ignored = ignored != NULL && label == *ignored;
        if (!is_ignored && (label < 0 || (uint64_t)label >= classes)) {
            fail_sensitive("%s has a label out of range: the model knows labels 0 to %zu; relabel "
                           "the data or use a model with more classes" FOR_OWNER "label %zu is %lld",
                           y->path, classes - 1, i, (long long)label);
        }
        labels[i] = is_ignored ? IGNORED_LABEL : (uint32_t)label;
    }
    return labels;
}

static float scaled(const dataset *d, size_t item) {
    return (float)(npy_real(&d->x, item) * d->scale);
}

static void check_finite(const dataset *d) {
    size_t items = d->count * d->features;
    if (d->x.kind != 'f') return; /* 2^64 times the largest scale, 1e12, is finite in float32 */
    for (size_t i = 0; i < items; i++) {
        if (isfinite(scaled(d, i))) continue;
        fail_sensitive("%s: sample %zu, feature %zu is not finite as a float32; clean the data%s",
                       d->x.path, i / d->features, i % d->features,
                       d->scale == 1 ? "" : " or lower \"scale\"");
    }
}

dataset unlabeled_dataset(npy x, double scale) {
    dataset d = {.x = x, .count = x.rows, .features = x.columns, .scale = scale, .unit = 1};
    check_finite(&d);
    if (x.kind == 'u' && x.item_size == 1) {
        d.table = allocate(256, sizeof *d.table, "a table of pixel values");
        for (int i = 0; i < 256; i++) d.table[i] = (float)(i * scale);
    }
    return d;
}

dataset load_dataset(const char *name, double scale, size_t features, size_t classes,
                     const npy *labels) {
    npy x = npy_read(samples_path(name), hint);
    npy y = labels != NULL ? *labels : npy_read(dataset_path(name, "y.npy"), hint);
    check_features(&x, features);
    if (y.columns != 1) {
        fail(EXIT_BAD_INPUT, "%s has %zu values per sample; expected one integer label", y.path,
             y.columns);
    }
    check_row_counts(&x, &y);
    dataset d = unlabeled_dataset(x, scale);
    d.labels = read_labels(&y, 0, 1, classes, NULL);
    d.target_size = 1;
    d.classes = classes;
    return d;
}

void sample_row(const dataset *d, size_t index, float *out) {
    size_t start = index * d->x.columns;
    if (d->table != NULL) {
        for (size_t i = 0; i < d->features; i++) out[i] = d->table[d->x.data[start + i]];
    } else if (d->x.kind == 'f' && d->x.item_size == sizeof *out && d->scale == 1) {
        memcpy(out, d->x.data + start * sizeof *out, d->features * sizeof *out);
    } else {
        for (size_t i = 0; i < d->features; i++) out[i] = scaled(d, start + i);
    }
}
