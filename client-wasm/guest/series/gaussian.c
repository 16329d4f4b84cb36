#include "gaussian.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../base/portable_math.h"

#ifdef __clang__ /* The guest's size is limited. */
#pragma clang attribute push(__attribute__((minsize)), apply_to = function)
#endif

/* Added to each scaled input's variance, since inputs can be constant or redundant. */
static const double ridge = 1e-3;
/* A Gaussian sample is this far beyond the typical distance less than 4 times in a million. */
static const double margin = 5;

/* A variance within these tolerances is the rounding error of averaged float32 moments. */
static const double absolute_tolerance = 1e-5, relative_tolerance = 1e-6;

static const char what[] = "the covariance of the inputs";

gaussian open_gaussian(const model *m) {
    const layer *l = &m->net.layers[0];
    size_t n = l->inputs;
    gaussian g = {.moments = l,
                  .is_missing = allocate(n, sizeof(bool), what),
                  .whitening = allocate(checked_mul(n, n, what), sizeof(double), what),
                  .whitened = allocate(n, sizeof(double), what)};
    factor_gaussian(&g);
    return g;
}

static double covariance(const gaussian *g, size_t i, size_t k) {
    if (g->is_missing[i] || g->is_missing[k]) return 0;
    const layer *l = g->moments;
    return (double)l->weights.values[weight_index(l, i, k)] -
           (double)l->bias.values[i] * (double)l->bias.values[k];
}

static bool never_varied(const gaussian *g, size_t i) {
    double mean = (double)g->moments->bias.values[i];
    return covariance(g, i, i) <= absolute_tolerance + relative_tolerance * mean * mean;
}

/* Each row of the Cholesky factor follows from the inverse of the rows before it. */
void factor_gaussian(gaussian *g) {
    size_t n = g->moments->inputs, present = 0;
    double *factor = g->whitened, *w = g->whitening;
    g->log_volume = 0;
    for (size_t i = 0; i < n; i++) {
        double variance = covariance(g, i, i);
        for (size_t j = 0; j < i; j++) {
            factor[j] = 0;
            for (size_t k = 0; k <= j; k++) factor[j] += w[j * n + k] * covariance(g, i, k);
            variance -= factor[j] * factor[j];
        }
        variance = fmax(variance, 0) + ridge; /* rounding can make it negative */
        double inverse = g->is_missing[i] ? 0 : 1 / sqrt(variance);
        for (size_t k = 0; k < i; k++) {
            double sum = 0;
            for (size_t j = k; j < i; j++) sum += factor[j] * w[j * n + k];
            w[i * n + k] = -sum * inverse;
        }
        w[i * n + i] = inverse;
        g->log_volume += portable_log(variance / ridge);
        present += !g->is_missing[i];
    }
    g->threshold = sqrt((double)present) + margin;
}

double gaussian_distance(gaussian *g, const float *sample) {
    size_t n = g->moments->inputs;
    const float *mean = g->moments->bias.values;
    double squares = 0;
    g->ignored_squares = 0;
    for (size_t i = 0; i < n; i++) {
        double sum = 0;
        for (size_t k = 0; k <= i; k++) {
            sum += g->whitening[i * n + k] * ((double)sample[k] - (double)mean[k]);
        }
        if (never_varied(g, i)) g->ignored_squares += sum * sum, sum = 0;
        g->whitened[i] = sum;
        squares += sum * sum;
    }
    return sqrt(squares);
}

size_t most_unusual_input(const gaussian *g, double *deviation) {
    size_t n = g->moments->inputs, worst = 0;
    double largest = 0;
    *deviation = 0;
    for (size_t k = 0; k < n; k++) {
        double slope = 0, precision = 0;
        for (size_t i = k; i < n; i++) {
            double w = g->whitening[i * n + k];
            slope += w * g->whitened[i], precision += w * w;
        }
        if (never_varied(g, k) || !(slope * slope / precision > largest)) continue;
        largest = slope * slope / precision, worst = k, *deviation = slope / precision;
    }
    return worst;
}

void fit_gaussian(model *m, const dataset *data, const sample_set *s) {
    layer *l = &m->net.layers[0];
    size_t n = l->inputs;
    float *x = allocate(n, sizeof *x, what);
    double *sums = allocate(n, sizeof *sums, what);
    double *products = allocate(checked_mul(n, n, what), sizeof *products, what);
    for (size_t row = 0; row < s->count; row++) {
        GUEST_MAY_STOP();
        sample_row(data, s->order[row], x);
        for (size_t i = 0; i < n; i++) {
            sums[i] += (double)x[i];
            for (size_t k = 0; k <= i; k++) products[i * n + k] += (double)x[i] * (double)x[k];
        }
    }
    for (size_t i = 0; i < n; i++) {
        l->bias.values[i] = (float)(sums[i] / (double)s->count);
        for (size_t k = 0; k <= i; k++) {
            l->weights.values[weight_index(l, i, k)] = l->weights.values[weight_index(l, k, i)] =
                (float)(products[i * n + k] / (double)s->count);
        }
    }
    free(x), free(sums), free(products);
}

metrics score_gaussian(const model *m, const dataset *data, const sample_set *s) {
    gaussian g = open_gaussian(m);
    float *x = allocate(data->features, sizeof *x, what);
    double squares = 0, log_volumes = 0, anomalies = 0, count = (double)s->count;
    for (size_t row = 0; row < s->count; row++) {
        GUEST_MAY_STOP();
        sample_row(data, s->order[row], x);
        if (data->is_missing != NULL) { /* Missing inputs are left out, as in serving. */
            const bool *is_missing = data->is_missing + s->order[row] * data->features;
            if (memcmp(g.is_missing, is_missing, data->features) != 0) {
                memcpy(g.is_missing, is_missing, data->features);
                factor_gaussian(&g);
            }
        }
        double distance = gaussian_distance(&g, x);
        log_volumes += g.log_volume;
        anomalies += distance > g.threshold;
        /* Otherwise one fault among the samples would decide which version is better. */
        squares += fmin(distance * distance + g.ignored_squares, g.threshold * g.threshold);
    }
    free(x), free(g.is_missing), free(g.whitening), free(g.whitened);
    return (metrics){.loss = (squares + log_volumes) / count / 2 / (double)data->features,
                     .score_name = "anomaly_rate",
                     .score_value = anomalies / count,
                     .num_samples = s->count};
}

#ifdef __clang__
#pragma clang attribute pop
#endif
