/* The training guest of client-wasm/guest, as a command for roost_run. */
#ifndef ROOST_TRAINING_COMMAND_H
#define ROOST_TRAINING_COMMAND_H

int roost_training_main(int argc, char **argv);

/* The SHA-256 of the WebAssembly module that the same sources build. */
const char *roost_training_digest(void);

#endif
