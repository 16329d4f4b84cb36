#include "holdout.h"

#include <math.h>
#include <string.h>

#include "../base/random.h"

size_t next_held_out(holdout_walk *walk) {
    if (!(walk->share > 0)) return walk->count;
    double end = ceil((double)++walk->section / walk->share);
    if (end > (double)walk->count) return walk->count;
    size_t from = walk->from, to = walk->from = (size_t)end;
    return from + (size_t)(((next_random(&walk->state) >> 32) * (uint64_t)(to - from)) >> 32);
}

bool is_held_out_by_hash(const void *features, size_t size, double share) {
    const unsigned char *bytes = features;
    uint64_t hash = 0, word = 0;
    for (; size >= sizeof word; size -= sizeof word, bytes += sizeof word) {
        memcpy(&word, bytes, sizeof word);
        hash = (hash ^ hash >> 32 ^ word) * 0x9E3779B97F4A7C15ull;
    }
    word = 0;
    memcpy(&word, bytes, size);
    hash ^= word;
    return (double)(next_random(&hash) >> 32) < share * 0x1p32;
}
