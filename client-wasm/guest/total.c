#include "total.h"

#include <stdlib.h>
#include <string.h>

#include "text.h"
#include "update.h"

enum { NAMED = 1000000000, USUAL = 65536, HEAD = 10, DIGITS = 12 };

static const char path[] = OUT_DIR "/total";
static const double largest_loss = 16;

/* How many samples of one device count: all numbers are multiplied by its share of them. */
static double cap(void) {
    const char *text = getenv("MAX_SAMPLES");
    long long wanted = text == NULL ? 0 : atoll(text);
    return wanted > 0 && wanted < NAMED ? (double)wanted : USUAL;
}

static double share_of(metrics result) {
    double share = (double)result.num_samples / cap();
    return share < 1 ? share : 1;
}

/* The share; then, of loss and accuracy, who tells it, and what. */
static float *put_measured(float *to, metrics result) {
    double share = share_of(result);
    bool has_scores = share > 0 && result.judged_by != NULL;
    bool has_loss = has_scores && result.loss >= 0 && result.loss <= largest_loss;
    bool has_accuracy = has_scores && strcmp(result.judged_by, "accuracy") == 0;
    double told[] = {
        share,
        has_loss ? share : 0,
        has_loss ? share * result.loss / largest_loss : 0,
        has_accuracy ? share : 0,
        has_accuracy ? share * result.judgement : 0,
    };
    for (size_t i = 0; i < sizeof told / sizeof *told; i++) *to++ = (float)told[i];
    return to;
}

static void write_head(FILE *out, metrics trained, metrics base) {
    float head[HEAD];
    put_measured(put_measured(head, trained), base);
    fwrite(head, sizeof *head, HEAD, out);
}

static void write_changes(FILE *out, const layer *l, double share) {
    float *row = allocate(l->inputs > l->outputs ? l->inputs : l->outputs, sizeof *row, "a row of the total");
    for (size_t o = 0; o < l->outputs; o++) {
        row[o] = (float)(share * ((double)l->bias.values[o] - l->bias_before[o]));
    }
    fwrite(row, sizeof *row, l->outputs, out);
    for (size_t o = 0; o < l->outputs; o++) {
        size_t at = weight_at(l, o, 0);
        for (size_t k = 0; k < l->inputs; k++, at += PANEL) {
            row[k] = (float)(share * ((double)l->weights.values[at] - l->weights_before[at]));
        }
        fwrite(row, sizeof *row, l->inputs, out);
    }
    free(row);
}

/* Tensors come in the order of their names, in which layer 10 is before layer 2. */
static int by_name(const void *a, const void *b) {
    char first[DIGITS], second[DIGITS];
    snprintf(first, sizeof first, "%zu.", *(const size_t *)a);
    snprintf(second, sizeof second, "%zu.", *(const size_t *)b);
    return strcmp(first, second);
}

static FILE *open_total(void) {
    FILE *out = open_to_write(path);
    write_in_blocks(out);
    return out;
}

/* A private total is longer by one number, so that no other can be added to it. */
static void close_total(FILE *out, bool is_private) {
    if (is_private) fwrite(&(float){0}, sizeof(float), 1, out);
    close_written(out, path);
}

void write_total(const model *m, training trained) {
    FILE *out = open_total();
    size_t order[MAX_DEPTH_OF_NETWORK];
    for (size_t i = 0; i < m->net.depth; i++) order[i] = i;
    qsort(order, m->net.depth, sizeof *order, by_name);
    write_head(out, trained.last, trained.base);
    for (size_t i = 0; i < m->net.depth; i++) {
        write_changes(out, &m->net.layers[order[i]], share_of(trained.last));
    }
    close_total(out, trained.is_private);
}

void write_measured_total(metrics result, bool is_private) {
    FILE *out = open_total();
    write_head(out, (metrics){0}, result);
    close_total(out, is_private);
}
