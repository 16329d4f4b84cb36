/* Identifies a model file, to verify that it is the round's base model (UPDATE-026). */
#ifndef ROOST_MODEL_IDENTITY_H
#define ROOST_MODEL_IDENTITY_H

#include "model.h"

typedef struct {
    const char *digest; /* MODEL-003; for a quantized copy, `labelled_digest` */
    const char *labelled_digest, *name; /* from the label; NULL if absent */
    double version; /* from the label; 0 if absent */
    bool has_version;
} model_identity;

/* Reads the label and computes the digest of a file that parse_model() has accepted. */
model_identity identify_model(file_bytes file, enum model_format format, const char *path);

/* Fails if the file is damaged, or is another version than `uri`. Does nothing if `uri` is NULL or
 * names no version. */
void verify_base(const model_identity *identity, const char *uri);

#endif
