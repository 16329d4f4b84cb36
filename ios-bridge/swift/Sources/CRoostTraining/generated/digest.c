/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "7d8cad39e11269bae489c5f10efa1c7e1ed7aaf90c559898aae77c2f7ad2a498";
}
