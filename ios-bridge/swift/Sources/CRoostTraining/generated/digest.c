/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "2196e13c8e5230d867618c7814f5e12d27a95e9ce0e7966f2e49df8b687ff942";
}
