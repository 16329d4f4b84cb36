/* Runs a C command inside an app, as if it had its own process. */
#ifndef ROOST_H
#define ROOST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef int (*roost_main)(int argc, char **argv);

typedef struct {
    const char *root;   /* the directory that the command sees as "/"; it can write /out and /cache */
    char **arguments;   /* ends with NULL */
    char **environment; /* NAME=value; ends with NULL */
    size_t memory_limit;
    void *context;
    bool (*should_stop)(void *context);
    void (*print)(void *context, bool is_error, const char *bytes, size_t count);
    uint32_t (*lowercase)(uint32_t character);
} roost_command;

typedef struct {
    int exit_code; /* nonzero if the command was stopped */
    bool was_refused_memory;
} roost_result;

/* Runs `entry` to completion, then frees its memory and closes its files. Commands use static
 * buffers, so calls are serialized. */
roost_result roost_run(roost_main entry, const roost_command *command);

/* libs/tasks/masks/masks.c */
int roost_masks_main(int argc, char **argv);

#endif
