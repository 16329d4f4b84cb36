/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "dbe456453c1b62a4a4f5ed51b5e549ee5be22ab494f47c9b3422322262296778";
}
