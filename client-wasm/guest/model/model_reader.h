/* Detects the format of a model file and reads it. */
#ifndef ROOST_MODEL_READER_H
#define ROOST_MODEL_READER_H

#include "model.h"

/* Reads a JSON or safetensors model. Fails if it is invalid or a parameter is not finite. */
model *read_model(const char *path);

/* The two steps of read_model(), for a caller that also needs the bytes. The caller frees them. */
file_bytes read_model_file(const char *path);
model *parse_model(file_bytes file, const char *path);

#endif
