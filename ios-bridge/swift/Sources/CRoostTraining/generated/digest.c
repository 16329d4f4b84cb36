/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "9aa9446cc2b197d6de0a0215ab558a1ecac1e17b3a0339979af17c9d837aa3b8";
}
