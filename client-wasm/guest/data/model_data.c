#include "model_data.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "../tables/table.h"

enum { SHAPE_TEXT = 24 * GRAPH_MAX_RANK };

static const char hint[] = "save the samples as x.npy and their targets as y.npy with numpy.save";

static graph_shape sample_shape(const npy *array) {
    graph_shape shape = {.rank = array->axes};
    _Static_assert(sizeof shape.sizes == sizeof array->sizes, "the rank limits must be equal");
    memcpy(shape.sizes, array->sizes, sizeof shape.sizes);
    return shape;
}

static graph_shape squeezed(graph_shape shape) {
    graph_shape result = {0};
    for (size_t axis = 0; axis < shape.rank; axis++) {
        if (shape.sizes[axis] != 1) result.sizes[result.rank++] = shape.sizes[axis];
    }
    return result;
}

/* Axes of size 1 do not count, and a flat shape matches any other of the same size. */
static bool shapes_match(graph_shape first, graph_shape second) {
    graph_shape a = squeezed(first), b = squeezed(second);
    return a.rank <= 1 || b.rank <= 1 || memcmp(&a, &b, sizeof a) == 0;
}

static const char *format_shape(graph_shape shape, char text[SHAPE_TEXT]) {
    char *end = text + sprintf(text, "(n");
    for (size_t axis = 0; axis < shape.rank; axis++) end += sprintf(end, ", %zu", shape.sizes[axis]);
    strcpy(end, ")");
    return text;
}

static void check_shape(const npy *array, graph_shape expected, size_t size) {
    if (array->columns == size && shapes_match(sample_shape(array), expected)) return;
    char actual_text[SHAPE_TEXT], expected_text[SHAPE_TEXT];
    fail(EXIT_BAD_INPUT, "%s has the shape %s but the model expects %s; %s", array->path,
         format_shape(sample_shape(array), actual_text), format_shape(expected, expected_text),
         array->columns == size ? "reorder its axes with numpy.transpose"
                                : "use a model that matches the data");
}

static void check_tokens(const graph_info *info, const npy *x, const hyperparams *h) {
    if (x->kind == 'f') {
        fail(EXIT_BAD_INPUT, "%s holds floats, but the model takes token ids; save them as integers",
             x->path);
    }
    if (h->scale != 1) {
        fail(EXIT_BAD_INPUT, "\"scale\" is %g, but the model takes token ids; leave it out",
             h->scale);
    }
    for (size_t i = 0; i < x->rows * x->columns; i++) {
        int64_t token = npy_integer(x, i);
        bool is_target = i % x->columns >= info->input_size;
        if (is_target || (token >= 0 && (uint64_t)token < info->vocabulary)) continue;
        fail_sensitive("%s has a token id out of range: the model knows ids 0 to %zu" FOR_OWNER
                       "sample %zu has the token id %lld",
                       x->path, info->vocabulary - 1, i / x->columns, (long long)token);
    }
}

static dataset checked_samples(const graph_info *info, npy x, const hyperparams *h) {
    check_features(&x, x.columns);
    if (info->has_token_input) check_tokens(info, &x, h);
    bool has_pixels = x.is_uint8 && !info->has_token_input && !h->has_scale;
    return unlabeled_dataset(x, has_pixels ? 1. / 255 : h->scale);
}

static bool predicts_each_position(const graph_info *info) {
    return info->has_token_input && info->classes > 0 && info->target_size == info->input_size;
}

bool is_autoencoder(const graph_info *info) {
    return info->classes == 0 && !info->has_token_input && info->output_size == info->input_size &&
           shapes_match(info->output_shape, info->input_shape);
}

dataset graph_samples(const graph_info *info, npy x, const hyperparams *h) {
    bool is_prefix = predicts_each_position(info) && x.columns < info->input_size;
    if (!is_prefix) check_shape(&x, info->input_shape, info->input_size);
    return checked_samples(info, x, h);
}

static float *read_targets(const npy *y, bool are_probabilities) {
    float *targets = allocate(y->rows * y->columns, sizeof *targets, y->path);
    for (size_t i = 0; i < y->rows * y->columns; i++) {
        float target = targets[i] = (float)npy_real(y, i);
        if (are_probabilities ? target >= 0 && target <= 1 : isfinite(target)) continue;
        fail_sensitive("%s: every target must be %s" FOR_OWNER "sample %zu has the target %g", y->path,
                       are_probabilities ? "from 0 to 1" : "finite as a float32", i / y->columns,
                       (double)target);
    }
    return targets;
}

static void add_targets(dataset *d, const graph_info *info, const npy *y) {
    graph_shape shape = info->output_shape;
    if (info->classes > 0 && shape.rank > 0) shape.rank--;
    check_shape(y, shape, info->target_size);
    check_row_counts(&d->x, y);
    if (info->classes == 0) d->targets = read_targets(y, !d->is_regression);
    else d->labels = read_labels(y, 0, y->columns, info->classes, &info->ignore_index);
}

/* Uses each row of x as a sequence of inputs followed by one more token. */
static dataset next_token_dataset(const graph_info *info, npy x, const hyperparams *h) {
    if (x.columns != info->input_size + 1) {
        fail(EXIT_BAD_INPUT,
             "%s has %zu tokens per sample; without y.npy it needs %zu, the model's input and the "
             "next token",
             x.path, x.columns, info->input_size + 1);
    }
    dataset d = checked_samples(info, x, h);
    d.features = info->input_size;
    d.labels = read_labels(&x, x.columns - info->target_size, info->target_size, info->classes,
                           &info->ignore_index);
    return d;
}

dataset load_graph_dataset(const graph_info *info, const hyperparams *h, const npy *labels) {
    npy x = npy_read(samples_path(h->dataset), hint);
    const char *y_path = dataset_path(h->dataset, "y.npy");
    bool predicts_tokens = predicts_each_position(info) ||
                           (info->has_token_input && info->classes > 0 && info->target_size == 1);
    bool uses_next_token = predicts_tokens && !is_file(y_path);
    if (!uses_next_token) check_shape(&x, info->input_shape, info->input_size);
    dataset d = uses_next_token ? next_token_dataset(info, x, h) : checked_samples(info, x, h);
    d.target_size = info->target_size;
    d.classes = info->target_size == 1 ? info->classes : 0;
    d.is_regression = info->loss == GRAPH_MSE || info->loss == GRAPH_L1;
    if (uses_next_token || (is_autoencoder(info) && !is_file(y_path))) return d;
    npy y = labels != NULL ? *labels : npy_read(y_path, hint);
    /* One label per sample, such as whether it is an anomaly, is not an autoencoder's target. */
    if (is_autoencoder(info) && y.columns == 1 && info->target_size > 1) return d;
    add_targets(&d, info, &y);
    return d;
}
