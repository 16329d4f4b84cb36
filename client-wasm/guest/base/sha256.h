/* SHA-256 (FIPS 180-4), for model digests. */
#ifndef ROOST_SHA256_H
#define ROOST_SHA256_H

#include "common.h"

enum { SHA256_DIGITS = 64 };

typedef struct {
    uint32_t words[8];
    uint64_t size; /* bytes added so far */
    unsigned char pending[64]; /* the incomplete last block */
} sha256_state;

sha256_state sha256_start(void);

void sha256_add(sha256_state *sha, const void *bytes, size_t size);

/* Returns the digest as lowercase hexadecimal text in newly allocated memory. */
char *sha256_finish(sha256_state *sha);

#endif
