/* Encodes a message as a sample: a table's row, a window of readings, or a vector. */
#ifndef ROOST_SAMPLE_ENCODING_H
#define ROOST_SAMPLE_ENCODING_H

#include "message.h"
#include "signature.h"

/* Fills `sample`, or rejects the message. `cells` is scratch space with an entry per column. */
bool encode_sample(const signature *s, json message, json *cells, float *sample, findings *f);

#endif
