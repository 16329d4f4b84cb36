/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "10f79e081b0f91570da64a2d1c0e69fece65ce86475a520bf97cd471f7c00c01";
}
