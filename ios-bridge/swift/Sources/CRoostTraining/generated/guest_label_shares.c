/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/training/label_shares.c"
