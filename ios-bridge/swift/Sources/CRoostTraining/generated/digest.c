/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "fe25bddcd06d384d8bb0283a4bf5cae682c84dd4d16be9e5e6aeaf44b64ee429";
}
