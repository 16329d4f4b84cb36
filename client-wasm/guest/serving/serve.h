/* The `serve` command: streaming inference, with one line of output per line of input. */
#ifndef ROOST_SERVE_H
#define ROOST_SERVE_H

/* Answers until the input ends. `format` is the stream's `lines`: "json-base64", or NULL for text. */
void run_serving(const char *format);

#endif
