/* Encodes the trained tensors as the safetensors file of an update (UPDATE-012 to -014). */
#ifndef ROOST_UPDATE_TENSORS_H
#define ROOST_UPDATE_TENSORS_H

#include "../base/buffer.h"
#include "../model/model.h"

/* Shrinks a statistic's quantization step, so that its rounded delta never exceeds the true one,
 * which could make a variance negative. */
#define ROUNDING_MARGIN (1 - 0x1p-20f)

/* A safetensors header under construction. */
typedef struct {
    buffer metadata, entries;
    uint64_t data_size; /* bytes in the tensors so far */
} tensor_header;

/* Declares the next tensor as `pairs` (index gap, quantized delta) pairs. */
void add_sparse_entry(tensor_header *h, const model_tensor *t, size_t pairs, float step);

/* Returns the bytes that precede the tensor data. */
buffer finish_header(tensor_header *h, const model *m);

/* Returns the number of bytes that write_safetensors() will write. */
size_t safetensors_size(const model *m);

/* Writes the update as a safetensors file, with the tensor names of the input model. */
void write_safetensors(FILE *out, const model *m);

#endif
