#include "ensemble.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

enum { COLUMN, VALUE, LEFT, MISSING_LEFT, START, COUNT, NODE_FIELDS };
enum { LEAF = -1, TENSORS = 5 };
/* The log-odds of a second class, in a model that has only one. */
static const float impossible_logit = -100;

typedef struct {
    float *values;
    size_t rows;
} array;

typedef struct {
    int32_t column;
    float value;
    uint32_t left, start, count;
    bool is_missing_left;
} tree_node;

struct tree_ensemble {
    table_schema schema;
    array base, roots, categories;
    tree_node *nodes;
    double *margins; /* scratch space, one per value of `base` */
};

static void require_valid(bool is_valid, const tensor_file *f, const char *part) {
    if (is_valid) return;
    fail(EXIT_BAD_INPUT, "%s is not a valid tree model: check %s, or publish the model again",
         f->path, part);
}

static const stored_tensor *find_tensor(const tensor_file *f, const char *name) {
    for (const stored_tensor *t = f->tensors; t < f->tensors + f->count; t++) {
        if (strcmp(t->name, name) == 0) return t;
    }
    return NULL;
}

bool is_tree_file(const tensor_file *f) { return find_tensor(f, "trees.nodes") != NULL; }

/* Reads a finite F32 tensor with `width` values per row; a vector if that is 1. */
static array read_array(const tensor_file *f, const char *name, size_t width) {
    const stored_tensor *t = find_tensor(f, name);
    require_valid(t != NULL && t->item == sizeof(float), f, name);
    require_valid(width == 1 ? t->shape.rank == 1 : t->shape.rank == 2 && t->shape.sizes[1] == width,
                  f, name);
    size_t size = t->shape.sizes[0] * width;
    array a = {allocate(size, sizeof(float), "the trees"), t->shape.sizes[0]};
    copy_stored_values(f, t, 0, size, a.values);
    for (size_t i = 0; i < size; i++) require_valid(isfinite(a.values[i]), f, name);
    return a;
}

static bool is_index(float value, size_t end) {
    return value >= 0 && (double)value < (double)end && value == floorf(value);
}

/* Returns whether a split lists categories of its column in ascending order, or splits a number. */
static bool fits_column(const tree_ensemble *e, const tree_node *node) {
    const column *input = &e->schema.inputs[node->column];
    const float *listed = e->categories.values + node->start;
    for (size_t i = 0; i < node->count; i++) {
        if (!is_index(listed[i], input->words.count)) return false;
        if (i > 0 && listed[i] <= listed[i - 1]) return false;
    }
    return node->count == 0 || input->is_categorical;
}

/* A child follows its parent, so every walk ends at a leaf. */
static tree_node read_node(const tree_ensemble *e, const tensor_file *f, array nodes, size_t index) {
    const float *fields = nodes.values + index * NODE_FIELDS;
    if (fields[COLUMN] == LEAF) return (tree_node){.column = LEAF, .value = fields[VALUE]};
    size_t listed = e->categories.rows;
    require_valid(is_index(fields[COLUMN], e->schema.count) &&
                      is_index(fields[LEFT], nodes.rows - 1) && (size_t)fields[LEFT] > index &&
                      is_index(fields[MISSING_LEFT], 2) && is_index(fields[START], listed + 1) &&
                      is_index(fields[COUNT], listed + 1 - (size_t)fields[START]),
                  f, "trees.nodes");
    tree_node node = {.column = (int32_t)fields[COLUMN],
                      .value = fields[VALUE],
                      .left = (uint32_t)fields[LEFT],
                      .start = (uint32_t)fields[START],
                      .count = (uint32_t)fields[COUNT],
                      .is_missing_left = fields[MISSING_LEFT] == 1};
    require_valid(fits_column(e, &node), f, "trees.categories");
    return node;
}

tree_ensemble *read_tree_ensemble(const tensor_file *f) {
    check_tensor_bytes(f);
    require_valid(f->schema != NULL, f, "its schema");
    tree_ensemble *e = allocate(1, sizeof *e, "the trees");
    e->schema = parse_schema(f->schema, strlen(f->schema), "the model's schema");
    e->base = read_array(f, "trees.base", 1);
    e->roots = read_array(f, "trees.roots", 1);
    e->categories = read_array(f, "trees.categories", 1);
    array nodes = read_array(f, "trees.nodes", NODE_FIELDS);
    size_t classes = e->schema.output.words.count;
    require_valid(classes > 0 || !e->schema.output.is_categorical, f, "its schema");
    require_valid(read_array(f, "trees.importance", 1).rows == e->schema.count, f,
                  "trees.importance");
    require_valid(f->count == TENSORS, f, "the names of its tensors");
    require_valid(e->base.rows == (classes > 2 ? classes : 1), f, "trees.base");
    require_valid(e->roots.rows >= e->base.rows, f, "trees.roots");
    for (size_t t = 0; t < e->roots.rows; t++) {
        require_valid(is_index(e->roots.values[t], nodes.rows), f, "trees.roots");
    }
    e->nodes = allocate(nodes.rows, sizeof *e->nodes, "the trees");
    for (size_t i = 0; i < nodes.rows; i++) e->nodes[i] = read_node(e, f, nodes, i);
    free(nodes.values);
    e->margins = allocate(e->base.rows, sizeof *e->margins, "the trees");
    return e;
}

const table_schema *tree_schema(const tree_ensemble *e) { return &e->schema; }

size_t tree_input_count(const tree_ensemble *e) { return e->schema.count; }

size_t tree_output_count(const tree_ensemble *e) {
    return e->schema.output.is_categorical ? e->schema.output.words.count : 1;
}

static bool goes_left(const tree_ensemble *e, const tree_node *node, float value) {
    if (isnan(value)) return node->is_missing_left;
    if (node->count == 0) return value < node->value;
    const float *listed = e->categories.values + node->start;
    size_t low = 0, high = node->count;
    while (high - low > 1) {
        size_t middle = (low + high) / 2;
        if (listed[middle] <= value) low = middle;
        else high = middle;
    }
    return listed[low] == value;
}

void compute_tree_outputs(const tree_ensemble *e, const float *row, float *outputs) {
    size_t count = e->base.rows;
    for (size_t k = 0; k < count; k++) e->margins[k] = (double)e->base.values[k];
    for (size_t t = 0; t < e->roots.rows; t++) {
        const tree_node *node = &e->nodes[(size_t)e->roots.values[t]];
        while (node->column != LEAF) {
            node = &e->nodes[node->left + !goes_left(e, node, row[node->column])];
        }
        e->margins[t % count] += (double)node->value;
    }
    const column *label = &e->schema.output;
    if (!label->is_categorical) {
        outputs[0] = (float)((e->margins[0] - label->mean) / label->scale);
    } else if (label->words.count == 1) {
        outputs[0] = impossible_logit;
    } else {
        if (count == 1) *outputs++ = 0;
        for (size_t k = 0; k < count; k++) outputs[k] = (float)e->margins[k];
    }
}
