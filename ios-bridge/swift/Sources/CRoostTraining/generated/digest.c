/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "c6d96ce59823b484814806b40fba1b1acc7911493a6293508c6f47d1787ce784";
}
