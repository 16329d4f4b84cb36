/* A fast hash for fingerprints and hash tables. It is not cryptographic. */
#ifndef ROOST_STATS_HASH_H
#define ROOST_STATS_HASH_H

#include "../guest/base/common.h"

/* Returns the 64-bit FNV-1a hash of `size` bytes. */
static inline uint64_t hash_bytes(const void *bytes, size_t size) {
    uint64_t hash = 0xCBF29CE484222325ull;
    for (size_t i = 0; i < size; i++) {
        hash = (hash ^ ((const unsigned char *)bytes)[i]) * 0x100000001B3ull;
    }
    return hash;
}

#endif
