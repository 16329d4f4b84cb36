/* Builds an MLP or a graph from a safetensors file. */
#ifndef ROOST_MODEL_SAFETENSORS_H
#define ROOST_MODEL_SAFETENSORS_H

#include "model.h"

/* Parses `file` into `m`. `path` identifies it in error messages. */
void read_safetensors_model(model *m, file_bytes file, const char *path);

#endif
