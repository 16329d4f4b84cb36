#include "sum_input.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "sum_metrics.h"
#include "../formats/text.h"
#include "../update/update.h"

enum { MAX_SAMPLES = 1000000000, COMPACT_CAP = 65536, HEAD = 10, NAME_SIZE = 24 };
/* The extension's fixed point spans at least MIN_BITS bits, up to at least 2^MIN_TOP. */
enum { MIN_DEVICES = 3, MAX_DEVICES = 2000, MIN_BITS = 71, MIN_TOP = 37, PRECISION_BITS = 17 };
enum { MAX_LIMBS = 4 };

static const char path[] = OUT_DIR "/total";
static const double max_loss = 16;

typedef struct {
    const model_tensor *source;
    double largest; /* absolute delta */
} tensor_delta;

/* All tensors, sorted by name. */
typedef struct {
    size_t count;
    tensor_delta *tensors;
    bool omits_frozen;
} tensor_deltas;

/* Reads a positive integer from the environment; 0 if it is not set. */
static size_t env_count(const char *name) {
    const char *text = getenv(name);
    long long value = text == NULL ? 0 : atoll(text);
    return value < 0 ? 0 : value < MAX_SAMPLES ? (size_t)value : MAX_SAMPLES;
}

static bool is_wide(void) {
    const char *encoding = getenv("SUM_ENCODING");
    return env_count("SUM_DEVICES") > 0 && encoding != NULL && strcmp(encoding, "wide") == 0;
}

static size_t max_samples(void) {
    size_t wanted = env_count("MAX_SAMPLES");
    return wanted > 0 ? wanted : MAX_SAMPLES;
}

static double weight_fraction(metrics result) {
    size_t cap = max_samples() < MAX_SAMPLES ? max_samples() : COMPACT_CAP;
    return result.num_samples < cap ? (double)result.num_samples / (double)cap : 1;
}

/* Fills `row` with one row of a tensor's delta, which is exact in float64. */
static void read_deltas(const model_tensor *t, size_t index, double *row) {
    for (size_t k = 0, at = row_start(t, index); k < t->columns; k++, at += t->stride) {
        row[k] = t->role == GRAPH_FROZEN ? 0 : (double)t->state->values[at] - t->initial[at];
    }
}

static void *new_row(const model_tensor *t, size_t item_size) {
    return allocate(t->columns, item_size, "a row of the secure sum input");
}

static double max_abs_delta(const model_tensor *t) {
    if (t->role == GRAPH_FROZEN) return 0;
    double *row = new_row(t, sizeof *row), largest = 0;
    for (size_t r = 0; r < t->rows; r++) {
        read_deltas(t, r, row);
        for (size_t i = 0; i < t->columns; i++) {
            if (fabs(row[i]) > largest) largest = fabs(row[i]);
        }
    }
    free(row);
    return largest;
}

/* Splits a value into limbs between -1 and 1 that a secure sum adds without rounding. */
static void split_into_limbs(double value, double steps, size_t limbs, float *to) {
    value = value > 1 ? 1 : value < -1 ? -1 : value;
    for (size_t i = 0; i < limbs; i++) {
        double rounded = rint(value * steps);
        to[i] = (float)(rounded / steps);
        value = (value * steps - rounded) * 2;
    }
}

/* Writes each delta times `factor`: as one float if `steps` is 0, else split into `limbs`. */
static void write_deltas(FILE *out, const tensor_deltas *deltas, double factor, double steps,
                         size_t limbs) {
    for (size_t t = 0; t < deltas->count; t++) {
        const model_tensor *source = deltas->tensors[t].source;
        if (deltas->omits_frozen && source->role == GRAPH_FROZEN) continue;
        size_t length = source->columns;
        double *row = new_row(source, sizeof *row);
        float *encoded = new_row(source, MAX_LIMBS * sizeof *encoded);
        for (size_t r = 0; r < source->rows; r++) {
            read_deltas(source, r, row);
            for (size_t i = 0; i < length; i++) {
                if (steps == 0) encoded[i] = (float)(factor * row[i]);
                else split_into_limbs(factor * row[i], steps, limbs, encoded + limbs * i);
            }
            fwrite(encoded, sizeof *encoded, limbs * length, out);
        }
        free(encoded);
        free(row);
    }
}

/* Writes the weight, then the weight and the weighted value of both loss and accuracy. */
static float *put_scores(float *to, metrics result, double share) {
    bool has_scores = share > 0 && result.score_name != NULL;
    bool has_loss = has_scores && result.loss >= 0 && result.loss <= max_loss;
    bool has_accuracy = has_scores && strcmp(result.score_name, "accuracy") == 0;
    double values[] = {
        share,
        has_loss ? share : 0,
        has_loss ? share * result.loss / max_loss : 0,
        has_accuracy ? share : 0,
        has_accuracy ? share * result.score_value : 0,
    };
    for (size_t i = 0; i < sizeof values / sizeof *values; i++) *to++ = (float)values[i];
    return to;
}

static void write_compact(FILE *out, const tensor_deltas *deltas, const training_result *trained,
                          bool is_extended) {
    double share = weight_fraction(trained->last);
    /* Only rounds with older devices use the reduced share, and they report this limit. */
    for (size_t t = 0; is_extended && t < deltas->count; t++) {
        if (share * deltas->tensors[t].largest > 1) share = 1 / deltas->tensors[t].largest;
    }
    float head[HEAD];
    put_scores(put_scores(head, trained->last, share), trained->base,
               weight_fraction(trained->base));
    fwrite(head, sizeof *head, HEAD, out);
    write_deltas(out, deltas, share, 0, 1);
}

static void add_metrics(metric_table *table, enum entry_kind kind, metrics result, size_t weight) {
    if (weight == 0 || result.score_name == NULL) return;
    add_entry(table, kind, "loss", weight, result.loss);
    add_entry(table, kind, result.score_name, weight, result.score_value);
    for (size_t i = 0; i < result.extra_count; i++) {
        add_entry(table, kind, result.extras[i].name, weight, result.extras[i].value);
    }
}

/* Records the index of the first tensor whose weighted delta is between `low` and `high`. */
static bool flag_tensor(metric_table *table, enum entry_kind kind, const tensor_deltas *deltas,
                        size_t weight, double low, double high) {
    for (size_t t = 0; t < deltas->count; t++) {
        double change = (double)weight * deltas->tensors[t].largest;
        if (change <= low || change >= high) continue;
        char index[NAME_SIZE];
        snprintf(index, sizeof index, "%zu", t);
        add_entry(table, kind, index, 1, 0);
        return true;
    }
    return false;
}

static void add_all_metrics(metric_table *table, const training_result *trained, size_t weight) {
    if (!trained->is_private) add_metrics(table, METRIC, trained->last, weight);
    if (trained->steps > 0) add_entry(table, METRIC, "steps", weight, (double)trained->steps);
    add_metrics(table, BASE_METRIC, trained->base, trained->base.num_samples);
}

static void append_pooled_values(FILE *out, const training_result *trained, size_t weight,
                                 size_t size) {
    metric_table *table = new_appendix_table();
    const double *histogram = size < AUC_VALUES ? NULL : trained->base.auc_histogram;
    if (histogram != NULL) {
        char descriptor[NAME_SIZE];
        snprintf(descriptor, sizeof descriptor, "0 auc 2,%d,%d, auc", AUC_MOMENTS, AUC_BINS);
        add_entry(table, POOLED, descriptor, 1, (double)trained->base.num_samples);
    }
    add_all_metrics(table, trained, weight);
    write_appendix(out, table, histogram, histogram == NULL ? 0 : AUC_VALUES, size);
}

static void write_extension(FILE *out, const tensor_deltas *deltas, const training_result *trained,
                            size_t devices, const hyperparams *h) {
    devices = devices < MIN_DEVICES ? MIN_DEVICES : devices < MAX_DEVICES ? devices : MAX_DEVICES;
    int bits = 31;
    for (; devices > 0; devices /= 2) bits--;
    int limbs = (MIN_BITS + 1 + bits) / (bits + 1), width = limbs * (bits + 1) - 1;
    double top = power_of_two(MIN_TOP + (width - MIN_BITS) / 2);
    size_t samples = trained->last.num_samples;
    size_t weight = samples < max_samples() ? samples : max_samples();
    write_deltas(out, deltas, (double)weight / top, power_of_two(bits), (size_t)limbs);

    metric_table *table = new_table();
    add_entry(table, SUPPORTS_WIDE, "", 1, 0);
    if (h->reports_auc) {
        char count[NAME_SIZE];
        snprintf(count, sizeof count, "%d", AUC_VALUES);
        add_entry(table, SUPPORTS_APPENDIX, count, 1, 0);
    }
    add_all_metrics(table, trained, weight);
    double smallest = top / power_of_two(width - PRECISION_BITS);
    sum_trailer trailer = {.bits = bits,
                           .is_capped = samples > weight,
                           .samples = weight,
                           .base_samples = trained->base.num_samples};
    trailer.has_overflow = flag_tensor(table, TOO_LARGE, deltas, weight, top, INFINITY);
    trailer.has_underflow = flag_tensor(table, TOO_SMALL, deltas, weight, 0, smallest);
    write_table(out, table, trailer);
    if (h->sum_values > 0) append_pooled_values(out, trained, weight, h->sum_values);
}

static void write_file(const tensor_deltas *deltas, const training_result *trained,
                       const hyperparams *h) {
    size_t devices = env_count("SUM_DEVICES");
    FILE *out = open_output(path);
    enable_block_buffering(out);
    if (is_wide()) fwrite((float[HEAD]){-1}, sizeof(float), HEAD, out);
    else write_compact(out, deltas, trained, devices > 0);
    /* A DP input is one value longer, so that it cannot be summed with inputs that lack DP. */
    if (trained->is_private) fwrite(&(float){0}, sizeof(float), 1, out);
    if (devices > 0) write_extension(out, deltas, trained, devices, h);
    close_output(out, path);
}

static int by_name(const void *a, const void *b) {
    return strcmp(((const tensor_delta *)a)->source->name, ((const tensor_delta *)b)->source->name);
}

void write_sum_input(const model *m, training_result trained, const hyperparams *h) {
    tensor_deltas deltas = {0, allocate(m->tensor_count, sizeof(tensor_delta), "the update"),
                            m->lists_frozen && is_wide()};
    FOR_EACH_TENSOR(t, m) deltas.tensors[deltas.count++] = (tensor_delta){t, max_abs_delta(t)};
    qsort(deltas.tensors, deltas.count, sizeof *deltas.tensors, by_name);
    write_file(&deltas, &trained, h);
}

void write_evaluation_sum_input(metrics result, const hyperparams *h) {
    training_result evaluated = {.base = result, .is_private = h->is_private};
    write_file(&(tensor_deltas){0}, &evaluated, h);
}
