/* Reads and writes JSON models. */
#ifndef ROOST_MODEL_JSON_H
#define ROOST_MODEL_JSON_H

#include "model.h"

/* Parses `file` into `m`. `path` identifies it in error messages. */
void read_json_model(model *m, file_bytes file, const char *path);

/* Writes the parameters as {"w": ..., "b": ...}, in the shape they were read in. */
void write_json_parameters(FILE *out, const model *m);

#endif
