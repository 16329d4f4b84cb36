/* Cryptographically secure random numbers: ChaCha20 (RFC 8439), keyed from the system's entropy
 * source. Privacy noise must be unpredictable, or an observer could subtract it. */
#ifndef ROOST_CSPRNG_H
#define ROOST_CSPRNG_H

#include "../base/common.h"

enum { CSPRNG_WORDS = 64, ZIGGURAT_LAYERS = 128 };

typedef struct {
    uint32_t key[8];
    uint64_t blocks; /* ChaCha20 blocks generated so far */
    uint32_t words[CSPRNG_WORDS];
    size_t unused; /* entries of `words` not consumed yet */
    double edges[ZIGGURAT_LAYERS + 1]; /* layer boundaries, widest first */
} csprng;

/* Creates a generator. Fails if the system has no entropy source. */
csprng *csprng_open(void);

/* Returns true with the given probability, rounded down to a multiple of 2^-32. */
bool bernoulli(csprng *rng, double probability);

/* Returns an integer below `limit`, which must be positive. */
uint32_t random_below(csprng *rng, uint32_t limit);

/* Returns `value` plus Gaussian noise, rounded to 1/16 of the standard deviation. Without the
 * rounding, the low bits of the float could reveal the original value (Mironov 2012). */
double with_noise(csprng *rng, double value, double deviation);

/* Replaces each value with `factor` times the result of with_noise(). */
void add_noise(csprng *rng, float *numbers, size_t count, double deviation, double factor);

#endif
