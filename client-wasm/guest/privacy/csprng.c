#define _DEFAULT_SOURCE /* for getentropy */
#include "csprng.h"

#include <math.h>
#include <string.h>
#include <unistd.h>

typedef uint32_t lanes __attribute__((vector_size(16)));

enum { BLOCK = 16, ROUNDS = 20, GRID = 16 };

/* Start of the ziggurat's tail, and the area of each layer (Marsaglia and Tsang 2000). */
static const double tail = 3.442619855899, area = 9.91256303526217e-3;

static double gaussian_density(double x) { return exp(-x * x / 2); }

csprng *csprng_open(void) {
    csprng *rng = allocate(1, sizeof *rng, "noise");
    uint32_t second_draw[8] = {0};
    /* Some WASI hosts stub getentropy: they leave the buffer unchanged or return constant bytes. */
    if (getentropy(rng->key, sizeof rng->key) != 0 ||
        getentropy(second_draw, sizeof second_draw) != 0 ||
        memcmp(rng->key, second_draw, sizeof second_draw) == 0) {
        fail(EXIT_RESOURCES, "cannot generate noise: this device has no entropy source");
    }
    rng->edges[0] = area / gaussian_density(tail);
    rng->edges[1] = tail;
    for (size_t i = 2; i < ZIGGURAT_LAYERS; i++) {
        rng->edges[i] =
            sqrt(-2 * log(area / rng->edges[i - 1] + gaussian_density(rng->edges[i - 1])));
    }
    return rng;
}

static inline lanes rotated(lanes x, int bits) { return x << bits | x >> (32 - bits); }

static inline void quarter_round(lanes *x, int a, int b, int c, int d) {
    x[a] += x[b], x[d] = rotated(x[d] ^ x[a], 16);
    x[c] += x[d], x[b] = rotated(x[b] ^ x[c], 12);
    x[a] += x[b], x[d] = rotated(x[d] ^ x[a], 8);
    x[c] += x[d], x[b] = rotated(x[b] ^ x[c], 7);
}

/* Generates four ChaCha20 blocks in parallel, one per SIMD lane. */
static __attribute__((noinline)) void refill(csprng *rng) {
    uint32_t first[BLOCK] = {0x61707865, 0x3320646e, 0x79622d32, 0x6b206574};
    memcpy(first + 4, rng->key, sizeof rng->key);
    first[12] = (uint32_t)rng->blocks, first[13] = (uint32_t)(rng->blocks >> 32);
    rng->blocks += 4;
    lanes start[BLOCK], x[BLOCK];
    for (size_t i = 0; i < BLOCK; i++) start[i] = (lanes){first[i], first[i], first[i], first[i]};
    start[12] += (lanes){0, 1, 2, 3};
    memcpy(x, start, sizeof x);
    for (int round = 0; round < ROUNDS; round += 2) {
        quarter_round(x, 0, 4, 8, 12), quarter_round(x, 1, 5, 9, 13);
        quarter_round(x, 2, 6, 10, 14), quarter_round(x, 3, 7, 11, 15);
        quarter_round(x, 0, 5, 10, 15), quarter_round(x, 1, 6, 11, 12);
        quarter_round(x, 2, 7, 8, 13), quarter_round(x, 3, 4, 9, 14);
    }
    for (size_t i = 0; i < BLOCK; i++) x[i] += start[i];
    memcpy(rng->words, x, sizeof x);
    rng->unused = CSPRNG_WORDS;
}

static inline uint32_t next_word(csprng *rng) {
    if (rng->unused == 0) refill(rng);
    return rng->words[--rng->unused];
}

bool bernoulli(csprng *rng, double probability) {
    return next_word(rng) + 1.0 <= probability * 0x1p32;
}

uint32_t random_below(csprng *rng, uint32_t limit) {
    return (uint32_t)((uint64_t)next_word(rng) * limit >> 32);
}

/* Returns a uniform value in the open interval (0, 1), with 52 bits of resolution. */
static double uniform(csprng *rng) {
    uint64_t high = next_word(rng), low = next_word(rng);
    return ((double)((high << 32 | low) >> 12) + 0.5) * 0x1p-52;
}

static double sample_tail(csprng *rng) {
    for (;;) {
        double beyond = -log(uniform(rng)) / tail;
        if (-2 * log(uniform(rng)) >= beyond * beyond) return tail + beyond;
    }
}

/* Samples a standard normal by the ziggurat method, with independent bits for the layer and the
 * position within it (Doornik 2005). */
static inline double gaussian(csprng *rng) {
    for (;;) {
        uint32_t bits = next_word(rng), layer = bits % ZIGGURAT_LAYERS;
        double outer = rng->edges[layer], inner = rng->edges[layer + 1];
        double x = (int32_t)(bits - layer + ZIGGURAT_LAYERS / 2) * 0x1p-31 * outer;
        if (fabs(x) < inner) return x;
        if (layer == 0) return copysign(sample_tail(rng), x);
        if (gaussian_density(outer) +
                uniform(rng) * (gaussian_density(inner) - gaussian_density(outer)) <
            gaussian_density(x))
            return x;
    }
}

/* Adds noise in grid units. Adding 0 turns -0 into 0, whose sign would leak sub-grid detail. */
static inline double noisy_steps(csprng *rng, double steps) {
    return rint(steps + GRID * gaussian(rng)) + 0.0;
}

double with_noise(csprng *rng, double value, double deviation) {
    return noisy_steps(rng, value * GRID / deviation) * deviation / GRID;
}

void add_noise(csprng *rng, float *numbers, size_t count, double deviation, double factor) {
    double in_steps = GRID / deviation, back = deviation / GRID * factor;
    for (size_t i = 0; i < count; i++) {
        numbers[i] = (float)(noisy_steps(rng, (double)numbers[i] * in_steps) * back);
    }
}
