/* The file has a `head`, then the values and velocities of all layers as they lie in memory. */
#define _DEFAULT_SOURCE
#include "checkpoint.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "random.h"

#define SAVED CHECKPOINT_DIR "/training"
#define UNFINISHED SAVED ".part"

enum { BLOCK = 1 << 18, MOST_ARRAYS = 4 * MAX_DEPTH_OF_NETWORK };

/* SD cards wear out: short trainings write nothing, long ones at most 200 kB a second. */
static const double least_s = 10, bytes_a_second = 200e3;

typedef struct {
    uint64_t training, epochs;
    uint64_t sum; /* a digest of these two and of all that follows */
} head;

typedef struct {
    void *bytes;
    size_t size;
} span;

/* Lists what training changes; returns how many these are. */
static size_t changing(const network *net, span found[MOST_ARRAYS]) {
    size_t count = 0;
    for (size_t i = 0; i < 2 * net->depth; i++) {
        const layer *l = &net->layers[i / 2];
        const parameters *p = i % 2 ? &l->bias : &l->weights;
        size_t size = (i % 2 ? 1 : l->padded_inputs) * l->padded_outputs * sizeof(float);
        found[count++] = (span){p->values, size};
        if (p->velocity != NULL) found[count++] = (span){p->velocity, size};
    }
    return count;
}

/* Tells apart what differs by accident; nobody who could forge it can write here. */
static uint64_t digest(uint64_t hash, const void *bytes, size_t size) {
    const unsigned char *at = bytes;
    for (uint64_t word; at != NULL && size > 0; at += sizeof word) {
        size_t now = size < sizeof word ? size : sizeof word;
        word = 0;
        memcpy(&word, at, now);
        word ^= hash;
        hash = next_random(&word) + now;
        size -= now;
    }
    return hash;
}

/* Of the next `most` bytes of a file, or of all that are left. */
static uint64_t digest_of_file(uint64_t hash, FILE *file, size_t most) {
    char *block = allocate(BLOCK, 1, "a checkpoint");
    for (size_t now; (now = fread(block, 1, most < BLOCK ? most : BLOCK, file)) > 0; most -= now) {
        hash = digest(hash, block, now);
    }
    free(block);
    return hash;
}

static uint64_t digest_of_data(uint64_t hash, const dataset *d) {
    hash = digest(hash, d->labels, d->count * sizeof *d->labels);
    hash = digest(hash, d->targets, d->count * sizeof *d->targets);
    float *row = allocate(d->features, sizeof *row, "a checkpoint");
    for (size_t i = 0; i < d->count; i++) {
        sample_row(d, i, row);
        hash = digest(hash, row, d->features * sizeof *row);
    }
    free(row);
    return hash;
}

/* Of what does not change while it trains, so that a short training never computes it. */
static uint64_t this_training(checkpoint *c) {
    static const char *const order[] = {"ROUND_ID",    "MODEL_URI", "PROPLET_ID",
                                        "HYPERPARAMS", "STEPS",     "UPDATE_SCALE"};
    if (c->training != 0) return c->training;
    uint64_t hash = 0;
    for (size_t i = 0; i < sizeof order / sizeof *order; i++) {
        const char *value = getenv(order[i]) == NULL ? "" : getenv(order[i]);
        hash = digest(hash, value, strlen(value) + 1);
    }
    FILE *base = fopen(IN_DIR "/model", "rb");
    if (base == NULL) fail(EXIT_BAD_INPUT, "cannot read " IN_DIR "/model a second time");
    hash = digest_of_file(hash, base, SIZE_MAX);
    fclose(base);
    for (size_t i = 0; i < c->net->depth; i++) {
        const layer *l = &c->net->layers[i];
        size_t size = l->padded_outputs * sizeof(float);
        hash = digest(digest(hash, l->weights.shift, l->padded_inputs * size), l->bias.shift, size);
    }
    return c->training = digest_of_data(hash, c->data);
}

static double now_s(void) {
    struct timespec now = {0};
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec * 1e-9;
}

checkpoint open_checkpoint(const network *net, const dataset *data, const hyperparams *h,
                           size_t epochs) {
    checkpoint c = {net, data, epochs > 1 && is_directory(CHECKPOINT_DIR), h->checkpoint_s, 0, 0};
    if (!c.possible) return c;
    if (c.every_s < 0) {
        span spans[MOST_ARRAYS];
        double size = 0;
        for (size_t i = changing(net, spans); i > 0; i--) size += (double)spans[i - 1].size;
        c.every_s = fmax(least_s, size / bytes_a_second);
    }
    c.last_s = now_s();
    return c;
}

static uint64_t first_sum(const head *h) { return digest(h->training, &h->epochs, sizeof h->epochs); }

size_t resume(checkpoint *c) {
    FILE *file = c->possible ? fopen(SAVED, "rb") : NULL;
    if (file == NULL) return 0;
    span spans[MOST_ARRAYS];
    size_t count = changing(c->net, spans);
    head found = {0};
    bool fits = fread(&found, sizeof found, 1, file) == 1 && found.training == this_training(c);
    /* Read twice: the network must stay as it is if the file turns out to be torn. */
    uint64_t sum = first_sum(&found);
    for (size_t i = 0; fits && i < count; i++) sum = digest_of_file(sum, file, spans[i].size);
    fits = fits && sum == found.sum && fseek(file, sizeof found, SEEK_SET) == 0;
    for (size_t i = 0; fits && i < count; i++) {
        if (fread(spans[i].bytes, 1, spans[i].size, file) != spans[i].size) {
            fail(EXIT_RESOURCES, "cannot read " SAVED " a second time: look at the device's disk");
        }
    }
    fclose(file);
    return fits ? (size_t)found.epochs : 0;
}

void save_if_due(checkpoint *c, size_t epochs) {
    if (!c->possible || now_s() - c->last_s < c->every_s) return;
    span spans[MOST_ARRAYS];
    size_t count = changing(c->net, spans);
    head saved = {this_training(c), epochs, 0};
    saved.sum = first_sum(&saved);
    for (size_t i = 0; i < count; i++) saved.sum = digest(saved.sum, spans[i].bytes, spans[i].size);
    FILE *file = fopen(UNFINISHED, "wb");
    if (file != NULL) {
        fwrite(&saved, sizeof saved, 1, file);
        for (size_t i = 0; i < count; i++) fwrite(spans[i].bytes, 1, spans[i].size, file);
        bool whole = fflush(file) == 0 && !ferror(file) && fsync(fileno(file)) == 0;
        if (fclose(file) != 0 || !whole || rename(UNFINISHED, SAVED) != 0) remove(UNFINISHED);
    }
    c->last_s = now_s();
}
