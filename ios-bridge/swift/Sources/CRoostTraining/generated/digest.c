/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "87906791ee3f1b5ed36ac2d969070f0c9de733ca7555c0397157083cfb620752";
}
