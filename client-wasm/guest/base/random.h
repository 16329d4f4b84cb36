/* Seeded, reproducible random numbers for shuffling. Privacy noise uses csprng.h instead. */
#ifndef ROOST_RANDOM_H
#define ROOST_RANDOM_H

#include "common.h"

#define FNV_OFFSET 0xCBF29CE484222325ull

/* Extends a 64-bit FNV-1a hash, which starts at FNV_OFFSET, with `text`. */
uint64_t fnv1a(uint64_t hash, const char *text);

/* Returns the 64-bit FNV-1a hash of "<round_id>:<proplet_id>". */
uint64_t derived_seed(const char *round_id, const char *proplet_id);

/* SplitMix64 (Steele, Lea, Flood 2014): advances `state`, returns 64 bits. */
uint64_t next_random(uint64_t *state);

/* Fisher-Yates, from the last element down. */
void shuffle(uint32_t *items, size_t count, uint64_t *state);

#endif
