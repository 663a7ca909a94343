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
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "trilith/base/address.h"
#include "trilith/base/fault_command.h"
#include "trilith/base/log.h"

#define LINE_BYTES 1024u
#define WORDS_MAX 8
#define ERROR_BYTES 1024u

static struct {
    char host[ADDRESS_HOST_BYTES_MAX];
    char port[8];
} server;

static int connect_to_server(void)
{
    struct addrinfo *addresses = NULL;
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    if (getaddrinfo(server.host, server.port, &hints, &addresses) != 0) return -1;
    int fd = -1;
    for (const struct addrinfo *each = addresses; each != NULL && fd < 0; each = each->ai_next) {
        fd = socket(each->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
        if (fd >= 0 && connect(fd, each->ai_addr, each->ai_addrlen) != 0) {
            (void)close(fd); /* was not connected */
            fd = -1;
        }
    }
    freeaddrinfo(addresses);
    return fd;
}

/* HTTP/1.0: the body ends with the connection. */
static FILE *ask(const struct fault_command *command)
{
    int fd = connect_to_server();
    FILE *stream = fd >= 0 ? fdopen(fd, "r+") : NULL;
    if (stream == NULL) {
        if (fd >= 0) (void)close(fd); /* nothing was written */
        return NULL;
    }
    (void)fprintf(stream,
                  "%s %s HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                  "Content-Length: %zu\r\n\r\n%s",
                  command->method, command->path, strlen(command->body), command->body);
    (void)fflush(stream); /* a lost connection shows when the answer is read */
    return stream;
}

/* Returns the status, and leaves the stream at the body. 0: there is no answer. */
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

/* The message needs no escapes in JSON (src/http/syntax/failure.h). */
static void print_error(FILE *stream)
{
    static const char begin[] = "\"message\":\"";
    char body[ERROR_BYTES];
    body[fread(body, 1, sizeof body - 1, stream)] = '\0';
    const char *message = strstr(body, begin);
    message = message != NULL ? message + strlen(begin) : body;
    (void)printf("%.*s\n", (int)strcspn(message, "\""), message);
}

static void print_body(FILE *stream)
{
    char part[LINE_BYTES];
    char last = '\0';
    for (size_t count; (count = fread(part, 1, sizeof part, stream)) > 0;) {
        (void)fwrite(part, 1, count, stdout); /* an error has no consequences */
        last = part[count - 1];
    }
    if (last != '\n') (void)printf("\n");
}

static void carry_out(char *line)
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
    FILE *stream = ask(&command);
    int status = stream != NULL ? read_head(stream) : 0;
    if (status == 0) {
        (void)printf("The server does not respond\n");
    } else if (status < 400) {
        print_body(stream);
    } else {
        print_error(stream);
    }
    if (stream != NULL) (void)fclose(stream); /* all that matters has been read */
}

static void read_commands(void *context)
{
    (void)context;
    char line[LINE_BYTES];
    while (fgets(line, sizeof line, stdin) != NULL) {
        carry_out(line);
        (void)fflush(stdout); /* if the terminal is closed, the next read fails */
    }
    log_event(LOG_LEVEL_INFO, "terminal_closed", "reason=\"%s\"",
              ferror(stdin) != 0 ? strerror(errno) : "end of input");
}

void terminal_open(const char *host, const struct http_server *http)
{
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
