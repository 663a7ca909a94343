/* fault_command.h - the commands of fault injection, and the HTTP requests that they send.
 *
 * Role:       One grammar for the command line, the shell and the server's terminal:
 *               failProcess | failLink NODE | fixLink NODE | print WHAT | pause TIME |
 *               slowDisk TIME | fullDisk on|off | fixAll
 *             NODE is an address or a port. A TIME without a unit counts milliseconds. The server
 *             checks that the node exists and that values are in range.
 * Thread:     pure.
 */

#ifndef TL_FAULT_COMMAND_H
#define TL_FAULT_COMMAND_H

#define FAULT_COMMAND_BYTES 320u

struct fault_command {
    const char *method;
    char path[FAULT_COMMAND_BYTES];
    char body[FAULT_COMMAND_BYTES]; /* JSON request body; "" if none */
    bool ends_process;              /* true if, on success, the server exits without a response */
};

/* The help text, with one line for each command. */
extern const char fault_command_usage[];

/* Parses a command. Returns false if the words are not a command, or its arguments are wrong. */
bool fault_command_parse(int words_count, char *const *words, struct fault_command *out_command);

#endif
