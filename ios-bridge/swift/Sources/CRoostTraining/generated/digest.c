/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "53a08cc825d68846e09fe968dde902f536cb0f68cebce3fc0fabb966dd7c73bd";
}
