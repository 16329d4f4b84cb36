/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/training/auc_histogram.c"
