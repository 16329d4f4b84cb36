/* Written by swift_sources.py. */
#include "names.h"
#include "../../../../../client-wasm/guest/total_table.c"
