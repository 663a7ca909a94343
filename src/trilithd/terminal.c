/* terminal.c - a thread that reads commands and sends them to the server as HTTP requests.
 *
 * The thread runs until the process ends. It shares no state with the rest of the process, which
 * never waits for it.
 */

#include "terminal.h"

#include <errno.h>
#include <netdb.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "dial.h"
#include "trilith/base/address.h"
#include "trilith/base/fault_command.h"
#include "trilith/base/log.h"
#include "trilith/base/utf8.h"

#define LINE_BYTES 1024u
#define WORDS_MAX 8
#define ERROR_BYTES 1024u
#define TIMEOUT_NS 120000000000ull /* a fault may pause the server for a minute */

static struct {
    char host[ADDRESS_HOST_BYTES_MAX];
    char port[8];
    const struct credentials_options *files; /* borrowed; never modified */
} server;

/* Reads the credential files anew for each command, so that a changed secret takes effect. Returns
 * false if a file cannot be used. *out_trust stays NULL if the node needs no TLS and no token. */
static bool load_credentials(struct tls_trust **out_trust, char out_header[LINE_BYTES])
{
    struct credentials *credentials;
    struct tl_fault fault;
    if (server.files->secret_file == NULL) return true;
    if (credentials_open(server.files, &credentials, &fault) != TL_OK) {
        (void)printf("%s: %s\n", fault.file, fault.reason);
        return false;
    }
    const struct secrets *secrets = &credentials_status(credentials)->secrets;
    if (!secrets->has_open) *out_trust = credentials_trust_self(credentials);
    if (*out_trust != NULL) {
        (void)text_format(out_header, LINE_BYTES, "Authorization: Bearer %s\r\n",
                          secrets->all[0].root_token);
    }
    credentials_close(credentials);
    return true;
}

static bool connect_to_server(struct dial *dial, struct tls_trust *trust)
{
    struct addrinfo *addresses = NULL;
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    if (getaddrinfo(server.host, server.port, &hints, &addresses) != 0) return false;
    bool is_open = false;
    for (const struct addrinfo *each = addresses; each != NULL && !is_open; each = each->ai_next) {
        is_open =
            dial_open(dial, each, trust != NULL ? tls_connect(trust, NULL) : NULL, TIMEOUT_NS);
        if (!is_open) dial_close(dial);
    }
    freeaddrinfo(addresses);
    return is_open;
}

static ssize_t read_response(void *context, char *out_bytes, size_t capacity)
{
    return (ssize_t)dial_receive(context, (uint8_t *)out_bytes, capacity);
}

static int close_response(void *context)
{
    dial_close(context);
    return 0;
}

/* Sends the command as an HTTP request. Returns a stream with the response, or NULL. Closing the
 * stream closes `dial`. The request is HTTP/1.0, so the body ends with the connection. */
static FILE *ask(const struct fault_command *command, struct dial *dial)
{
    struct tls_trust *trust = NULL;
    char authorization[LINE_BYTES] = "";
    bool is_open = load_credentials(&trust, authorization) && connect_to_server(dial, trust);
    tls_trust_destroy(trust);
    if (!is_open) return NULL;
    char request[2 * LINE_BYTES + sizeof *command];
    (void)text_format(request, sizeof request,
                      "%s %s HTTP/1.0\r\nHost: localhost\r\n%sContent-Type: application/json\r\n"
                      "Content-Length: %zu\r\n\r\n%s",
                      command->method, command->path, authorization, strlen(command->body),
                      command->body);
    const cookie_io_functions_t functions = {.read = read_response, .close = close_response};
    FILE *stream = dial_send(dial, bytes_of(request)) ? fopencookie(dial, "r", functions) : NULL;
    if (stream == NULL) dial_close(dial);
    return stream;
}

/* Reads the response head, and returns the HTTP status, or 0 if there is no response. */
static int read_head(FILE *stream)
{
    char line[LINE_BYTES];
    int status = 0;
    if (fgets(line, sizeof line, stream) == NULL || sscanf(line, "HTTP/%*s %3d", &status) != 1) {
        return 0;
    }
    while (fgets(line, sizeof line, stream) != NULL && strcmp(line, "\r\n") != 0) {
    }
    return status;
}

/* Prints the message of an error response. Messages contain no JSON escapes
 * (src/http/syntax/failure.h). */
static void print_error(FILE *stream)
{
    static const char begin[] = "\"message\":\"";
    char body[ERROR_BYTES];
    body[fread(body, 1, sizeof body - 1, stream)] = '\0';
    const char *message = strstr(body, begin);
    message = message != NULL ? message + strlen(begin) : body;
    (void)printf("%.*s\n", (int)strcspn(message, "\""), message);
}

/* Prints the body, which may contain keys and values. */
static void print_body(FILE *stream)
{
    char *line = NULL;
    size_t capacity = 0;
    char last = '\0';
    for (ssize_t count; (count = getline(&line, &capacity, stream)) > 0;) {
        if (isatty(STDOUT_FILENO) == 1) utf8_mask_lines(line, (size_t)count);
        (void)fwrite(line, 1, (size_t)count, stdout); /* an error has no consequences */
        last = line[count - 1];
    }
    free(line);
    if (last != '\n') (void)printf("\n");
}

static void execute(char *line)
{
    char *words[WORDS_MAX];
    int count = 0;
    for (char *at = line + strspn(line, " \t\r\n"); *at != '\0' && count < WORDS_MAX;) {
        words[count++] = at;
        at += strcspn(at, " \t\r\n");
        if (*at != '\0') *at++ = '\0';
        at += strspn(at, " \t\r\n");
    }
    if (count == 0) return;

    struct fault_command command;
    if (!fault_command_parse(count, words, &command)) {
        (void)printf("No such command. There are\n%s", fault_command_usage);
        return;
    }

    struct dial dial;
    FILE *stream = ask(&command, &dial);
    int status = stream != NULL ? read_head(stream) : 0;
    if (status == 0) {
        (void)printf("The server does not respond\n");
    } else if (status < 400) {
        print_body(stream);
    } else {
        print_error(stream);
    }
    if (stream != NULL) (void)fclose(stream); /* the stream was only read */
}

static void read_commands(void *context)
{
    (void)context;
    char line[LINE_BYTES];
    while (fgets(line, sizeof line, stdin) != NULL) {
        execute(line);
        (void)fflush(stdout); /* if the terminal is closed, the next read fails */
    }
    log_event(LOG_LEVEL_INFO, "terminal_closed", "reason=\"%s\"",
              ferror(stdin) != 0 ? strerror(errno) : "end of input");
}

void terminal_open(const char *host, const struct http_server *http,
                   const struct credentials_options *files)
{
    server.files = files;
    (void)text_format(server.host, sizeof server.host, "%s", host);
    (void)text_format(server.port, sizeof server.port, "%u", (unsigned)http_server_port(http));
    /* A process in the background cannot read the terminal. With this signal ignored, the read
     * returns an error instead of stopping the server. */
    const struct sigaction ignore = {.sa_handler = SIG_IGN};
    int rc = sigaction(SIGTTIN, &ignore, NULL);
    TL_ASSERT(rc == 0);
    static uv_thread_t thread;
    if (uv_thread_create(&thread, read_commands, NULL) != 0) {
        log_event(LOG_LEVEL_WARN, "terminal_closed", "reason=\"no thread\"");
    }
}
