/* File format: a `header`, then the values and optimizer state of each tensor that can change,
 * in their memory layout. */
#define _DEFAULT_SOURCE
#include "checkpoint.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "../base/random.h"

#define CHECKPOINT_PATH CHECKPOINT_DIR "/training"
#define TEMPORARY_PATH CHECKPOINT_PATH ".part"

enum { BLOCK = 1 << 18, ARRAYS_PER_TENSOR = 3 };

/* To limit SD card wear, short runs write nothing and long runs at most 200 kB per second. */
static const double min_interval_s = 10, max_bytes_per_second = 200e3;

typedef struct {
    uint64_t fingerprint, epochs;
    uint64_t checksum; /* covers the two fields above and the rest of the file */
} header;

static void list_arrays(checkpoint *c) {
    c->arrays =
        allocate(ARRAYS_PER_TENSOR * c->model->tensor_count, sizeof *c->arrays, "a checkpoint");
    FOR_EACH_TENSOR(t, c->model) {
        float *arrays[ARRAYS_PER_TENSOR] = {t->state->values, t->state->velocity, t->squares};
        for (size_t i = 0; t->role != GRAPH_FROZEN && i < ARRAYS_PER_TENSOR; i++) {
            if (arrays[i] == NULL) continue;
            c->arrays[c->array_count++] = (saved_array){arrays[i], t->size * sizeof(float)};
        }
    }
}

/* A non-cryptographic hash. That is enough, because untrusted code cannot write to /checkpoint. */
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

/* Hashes the next `limit` bytes of a file, or the remainder if that is shorter. */
static uint64_t digest_of_file(uint64_t hash, FILE *file, size_t limit) {
    char *block = allocate(BLOCK, 1, "a checkpoint");
    for (size_t now; (now = fread(block, 1, limit < BLOCK ? limit : BLOCK, file)) > 0;
         limit -= now) {
        hash = digest(hash, block, now);
    }
    free(block);
    return hash;
}

static uint64_t digest_of_data(uint64_t hash, const dataset *d) {
    hash = digest(hash, d->labels, d->count * d->target_size * sizeof *d->labels);
    hash = digest(hash, d->targets, d->count * d->target_size * sizeof *d->targets);
    hash = digest(hash, d->people, d->count * sizeof *d->people);
    float *row = allocate(d->features, sizeof *row, "a checkpoint");
    for (size_t i = 0; i < d->count; i++) {
        sample_row(d, i, row);
        hash = digest(hash, row, d->features * sizeof *row);
    }
    free(row);
    return hash;
}

/* Hashes the run's inputs. They stay constant during training, so the hash is computed lazily and
 * short runs never pay for it. */
static uint64_t run_fingerprint(checkpoint *c) {
    static const char *const variables[] = {"ROUND_ID",    "MODEL_URI", "PROPLET_ID",
                                            "HYPERPARAMS", "STEPS",     "UPDATE_SCALE"};
    if (c->fingerprint != 0) return c->fingerprint;
    uint64_t hash = 0;
    for (size_t i = 0; i < sizeof variables / sizeof *variables; i++) {
        const char *value = getenv(variables[i]) == NULL ? "" : getenv(variables[i]);
        hash = digest(hash, value, strlen(value) + 1);
    }
    FILE *base = fopen(IN_DIR "/model", "rb");
    if (base == NULL) fail(EXIT_BAD_INPUT, "cannot read " IN_DIR "/model a second time");
    hash = digest_of_file(hash, base, SIZE_MAX);
    fclose(base);
    FOR_EACH_TENSOR(t, c->model) hash = digest(hash, t->state->shift, t->size * sizeof(float));
    return c->fingerprint = digest_of_data(hash, c->data);
}

static double now_s(void) {
    struct timespec now = {0};
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec * 1e-9;
}

checkpoint open_checkpoint(const model *m, const dataset *data, const hyperparams *h,
                           size_t epochs) {
    checkpoint c = {.model = m,
                    .data = data,
                    .is_enabled = epochs > 1 && is_directory(CHECKPOINT_DIR),
                    .interval_s = h->checkpoint_s};
    if (!c.is_enabled) return c;
    list_arrays(&c);
    if (c.interval_s < 0) {
        double size = 0;
        for (size_t i = 0; i < c.array_count; i++) size += (double)c.arrays[i].size;
        c.interval_s = fmax(min_interval_s, size / max_bytes_per_second);
    }
    c.last_s = now_s();
    return c;
}

static uint64_t header_checksum(const header *h) {
    return digest(h->fingerprint, &h->epochs, sizeof h->epochs);
}

size_t resume_checkpoint(checkpoint *c) {
    FILE *file = c->is_enabled ? fopen(CHECKPOINT_PATH, "rb") : NULL;
    if (file == NULL) return 0;
    const saved_array *spans = c->arrays;
    size_t count = c->array_count;
    header stored = {0};
    bool is_valid =
        fread(&stored, sizeof stored, 1, file) == 1 && stored.fingerprint == run_fingerprint(c);
    /* Verify before loading, so that a partially written file leaves the model unchanged. */
    uint64_t checksum = header_checksum(&stored);
    for (size_t i = 0; is_valid && i < count; i++)
        checksum = digest_of_file(checksum, file, spans[i].size);
    is_valid = is_valid && checksum == stored.checksum && fseek(file, sizeof stored, SEEK_SET) == 0;
    for (size_t i = 0; is_valid && i < count; i++) {
        if (fread(spans[i].bytes, 1, spans[i].size, file) != spans[i].size) {
            fail(EXIT_RESOURCES,
                 "cannot read " CHECKPOINT_PATH " a second time: check the device's disk");
        }
    }
    fclose(file);
    return is_valid ? (size_t)stored.epochs : 0;
}

void save_checkpoint_if_due(checkpoint *c, size_t epochs) {
    if (!c->is_enabled || now_s() - c->last_s < c->interval_s) return;
    const saved_array *spans = c->arrays;
    size_t count = c->array_count;
    header saved = {run_fingerprint(c), epochs, 0};
    saved.checksum = header_checksum(&saved);
    for (size_t i = 0; i < count; i++)
        saved.checksum = digest(saved.checksum, spans[i].bytes, spans[i].size);
    FILE *file = fopen(TEMPORARY_PATH, "wb");
    if (file != NULL) {
        fwrite(&saved, sizeof saved, 1, file);
        for (size_t i = 0; i < count; i++) fwrite(spans[i].bytes, 1, spans[i].size, file);
        bool is_written = fflush(file) == 0 && !ferror(file) && fsync(fileno(file)) == 0;
        if (fclose(file) != 0 || !is_written || rename(TEMPORARY_PATH, CHECKPOINT_PATH) != 0)
            remove(TEMPORARY_PATH);
    }
    c->last_s = now_s();
}
