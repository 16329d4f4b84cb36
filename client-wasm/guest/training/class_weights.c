#include "class_weights.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../base/portable_math.h"
#include "../tables/table_schema.h"

/* A table model names its classes; other models number them. */
static size_t find_class(const model *m, size_t count, const char *name) {
    if (m->schema != NULL) {
        table_schema schema = parse_schema(m->schema, strlen(m->schema), "the model's schema");
        return find_category(&schema.output.words, name);
    }
    char *end;
    unsigned long index = strtoul(name, &end, 10);
    return *name != '\0' && *end == '\0' && index < count ? (size_t)index : count;
}

class_weight *resolve_class_weights(const model *m, const dataset *data, const sample_set *s,
                                    const hyperparams *h) {
    if (!h->balances_classes && h->named_weight_count == 0) return NULL;
    size_t count = data->classes;
    if (m->graph != NULL || count == 0) {
        fail(EXIT_BAD_INPUT, "\"class_weight\" needs a linear, MLP or table model that predicts "
                             "classes; leave it out");
    }
    double *samples = allocate(count, sizeof *samples, "the class weights");
    double *weights = allocate(count, sizeof *weights, "the class weights");
    for (size_t i = 0; i < s->count; i++) samples[data->labels[s->order[i]]]++;
    double largest = 1;
    for (size_t k = 0; k < count; k++) largest = fmax(largest, samples[k]);
    /* An absent class is weighted like the largest, or its offset would drive its risk to zero. */
    for (size_t k = 0; k < count; k++) {
        weights[k] = h->balances_classes ? 1 / (samples[k] > 0 ? samples[k] : largest) : 1;
    }
    for (size_t i = 0; i < h->named_weight_count; i++) {
        size_t k = find_class(m, count, h->named_weights[i].name);
        if (k >= count) {
            fail(EXIT_BAD_INPUT, "\"class_weight\" names \"%.80s\", but the model has no such class",
                 h->named_weights[i].name);
        }
        weights[k] = h->named_weights[i].weight;
    }
    double total = 0, smallest = INFINITY;
    for (size_t k = 0; k < count; k++) {
        total += samples[k] * weights[k];
        smallest = fmin(smallest, weights[k]);
    }
    class_weight *result = allocate(count, sizeof *result, "the class weights");
    for (size_t k = 0; k < count; k++) {
        result[k].factor = (float)(weights[k] * (double)s->count / total);
        result[k].offset = (float)portable_log(weights[k] / smallest);
    }
    free(samples);
    free(weights);
    return result;
}
