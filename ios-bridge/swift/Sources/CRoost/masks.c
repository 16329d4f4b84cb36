#define ROOST_MAIN roost_masks_main
#include "redirect.h"

#include "../../../../chassis/masks/masks.c"
