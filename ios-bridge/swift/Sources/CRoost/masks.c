#define ROOST_MAIN roost_masks_main
#include "redirect.h"

#include "../../../../libs/tasks/masks/masks.c"
