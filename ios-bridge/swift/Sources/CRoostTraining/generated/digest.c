/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "51c530aad1efe8e46e087f8ff547c388e0a9ba3fec9fd35dd4d3d2fd0ef2a25c";
}
