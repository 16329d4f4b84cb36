/* The matrix product behind linear layers, convolutions, attention and recurrences. */
#ifndef ROOST_GRAPH_MATRIX_H
#define ROOST_GRAPH_MATRIX_H

#include "graph_vector.h"

/* The number of floats that graph_multiply_add() needs to repack its operands. */
enum { GRAPH_PACKING_SIZE = 17 * 12 * 256 };

/* A read-only matrix. Consecutive rows (or columns, if `is_transposed`) are `stride` apart. */
typedef struct {
    const float *data;
    size_t stride;
    bool is_transposed;
} matrix;

INLINE matrix row_major(const float *data, size_t stride) { return (matrix){data, stride, false}; }
INLINE matrix transposed(const float *data, size_t stride) { return (matrix){data, stride, true}; }

/* c (rows, columns) += a (rows, depth) . b (depth, columns), where c is contiguous. The summation
 * order of an element depends only on `depth`, so a sample's result is independent of its batch. */
void graph_multiply_add(float *c, matrix a, matrix b, size_t rows, size_t depth, size_t columns,
                        float *packing);

#endif
