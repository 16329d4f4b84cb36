/* Written by swift_sources.py. */
#include "../include/CRoostTraining.h"

const char *roost_training_digest(void) {
    return "7fa38fadb60c7d9aa1c09d23e1679b2bdd9278ca0714829d2b0c5aed98a35610";
}
