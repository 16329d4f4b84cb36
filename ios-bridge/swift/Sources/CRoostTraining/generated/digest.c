/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "c7608c12062a84ecd71910d714b7bd68dc645a32102dac29d36031ec0b59b0e4";
}
