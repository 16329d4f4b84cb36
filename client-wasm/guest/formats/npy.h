/* Reads .npy files (NumPy format versions 1 to 3) without converting their data. */
#ifndef ROOST_NPY_H
#define ROOST_NPY_H

#include <stdio.h>

#include "../base/common.h"

enum { NPY_MAX_AXES = 8 };

typedef struct {
    const char *path;
    char kind; /* 'f' float, 'i' signed, 'u' unsigned or bool */
    size_t item_size; /* bytes per item */
    bool is_uint8; /* as opposed to bool, which has the same kind and size */
    size_t rows; /* first dimension */
    size_t columns; /* product of the other dimensions; 1 where there are none */
    size_t axes, sizes[NPY_MAX_AXES]; /* those dimensions; any beyond the limit join the last */
    const unsigned char *data; /* rows * columns items, little-endian, row-major */
} npy;

/* Reads `path`. Fails unless it holds a little-endian numeric array in C order. */
npy npy_read(const char *path, const char *hint);

typedef struct {
    npy array; /* without its data */
    FILE *stream;
    long start; /* the position of the first item in the file */
} npy_file;

/* Like npy_read(), but leaves the items in the file, for reading them in blocks. */
npy_file npy_open(const char *path, const char *hint);

/* Returns item `index` of an integer array. Unsigned values saturate at INT64_MAX. */
int64_t npy_integer(const npy *array, size_t index);

/* Returns item `index` of any array as float64. */
double npy_real(const npy *array, size_t index);

#endif
