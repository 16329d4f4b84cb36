#include "tree_setup.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../strict_json.h"

enum { MAX_EDGES = 1100, MAX_WORDS = UINT16_MAX };

enum key {
    FIT, SCHEMA, HOLDOUT, EDGES, LABEL_EDGES, BASE, MARGIN_UNIT, GRADIENT_UNIT, HESSIAN_UNIT,
    LOSS_UNIT,
};
static const char *const keys[] = {
    "fit", "schema", "holdout", "edges", "label_edges", "base", "margin_unit", "gradient_unit",
    "hessian_unit", "loss_unit", NULL,
};

static void require(bool is_valid, const char *rule) {
    if (!is_valid) fail(EXIT_BAD_INPUT, "setup: %s", rule);
}

static table_schema read_schema(json *j) {
    json_peek(j);
    const char *start = j->at;
    json_skip(j);
    return parse_schema(start, (size_t)(j->at - start), "the model's schema");
}

static edge_list read_edges(json *j) {
    edge_list edges;
    double *numbers = read_number_list(j, "edges", MAX_EDGES, &edges.count);
    edges.values = allocate(edges.count, sizeof *edges.values, "the edges");
    for (size_t i = 0; i < edges.count; i++) {
        if (fabs(numbers[i]) > FLT_MAX || (i > 0 && numbers[i] < numbers[i - 1])) {
            json_fail(j, "edges must be ascending float32 values");
        }
        edges.values[i] = (float)numbers[i];
    }
    free(numbers);
    return edges;
}

static size_t read_edge_lists(json *j, tree_setup *s) {
    size_t count = 0;
    s->edges = allocate(MAX_TREE_INPUTS, sizeof *s->edges, "the edges");
    FOR_EACH_ELEMENT(j) {
        check_room(j, "lists of edges", count, MAX_TREE_INPUTS);
        s->edges[count++] = read_edges(j);
    }
    return count;
}

/* The range keeps every product of a margin, a loss and a unit finite. */
static double read_unit(json *j, enum key key) {
    double unit = read_in_range(j, keys[key], 0x1p-300, 0x1p300);
    int exponent;
    if (frexp(unit, &exponent) != 0.5) json_fail(j, "%s must be a power of two", keys[key]);
    return unit;
}

static void validate(tree_setup *s, size_t edge_lists) {
    const column *label = &s->schema.output;
    require(edge_lists == s->schema.count, "edges must have one list for each input");
    for (size_t i = 0; i < s->schema.count; i++) {
        const column *input = &s->schema.inputs[i];
        require(!input->is_categorical || s->edges[i].count == 0, "words cannot have edges");
        require(input->words.count <= MAX_WORDS, "an input has more than 65535 words");
    }
    require(!label->is_categorical || s->label_edges.count == 0, "classes cannot have label_edges");
    require(label->words.count >= label->is_categorical && label->words.count <= MAX_TREE_CLASSES,
            "the label must have 1 to 100 classes");
    require(!s->schema.link.is_present || s->schema.link.variance_power > 0,
            "a log link needs a variance_power");
    s->outputs = label->words.count > 2 ? label->words.count : 1;
}

tree_setup parse_tree_setup(const char *text, bool is_for_gradients) {
    tree_setup s = {0};
    size_t edge_lists = 0, bases = 0;
    json j = json_open(text, strlen(text), "setup");
    object_reader o = open_object(&j, "the setup", keys);
    for (int key; (key = next_key(&o)) != END_OF_OBJECT;) {
        switch (key) {
        case FIT: json_text(&j); break; /* it only makes the digest unique */
        case SCHEMA: s.schema = read_schema(&j); break;
        case HOLDOUT: s.holdout = read_in_range(&j, "holdout", 0, 0.5), s.has_holdout = true; break;
        case EDGES: edge_lists = read_edge_lists(&j, &s); break;
        case LABEL_EDGES: s.label_edges = read_edges(&j); break;
        case BASE: s.base = read_number_list(&j, "base margins", MAX_TREE_CLASSES, &bases); break;
        case MARGIN_UNIT: s.margin_unit = read_unit(&j, key); break;
        case GRADIENT_UNIT: s.gradient_unit = read_unit(&j, key); break;
        case HESSIAN_UNIT: s.hessian_unit = read_unit(&j, key); break;
        case LOSS_UNIT: s.loss_unit = read_unit(&j, key); break;
        }
    }
    json_finish(&j);
    uint64_t for_gradients =
        BIT(BASE) | BIT(MARGIN_UNIT) | BIT(GRADIENT_UNIT) | BIT(HESSIAN_UNIT) | BIT(LOSS_UNIT);
    check_keys(&o, BIT(FIT) | BIT(SCHEMA) | BIT(EDGES) | (is_for_gradients ? for_gradients : 0),
               BIT(HOLDOUT) | BIT(LABEL_EDGES));
    validate(&s, edge_lists);
    require(!is_for_gradients || bases == s.outputs, "base must have one value per output");
    for (size_t k = 0; k < bases; k++) {
        require(fabs(s.base[k]) <= 0x1p53 && s.base[k] == floor(s.base[k]),
                "base must hold integers of at most 2^53");
    }
    return s;
}
