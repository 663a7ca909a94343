/* trilith_bench.c - the load generator as a program, for scripts and for comparisons with other
 * databases. The program does not delete the keys that it writes. */

#include <argp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "load/load.h"
#include "protocols.h"
#include "version.h"

const char *argp_program_version = "trilith-bench " TL_VERSION;

enum {
    OPTION_TOKEN_FILE = 256,
    OPTION_CA,
    OPTION_SECRET_FILE,
    OPTION_CLIENT_CERT,
    OPTION_CLIENT_KEY,
    OPTION_NO_ROUTING,
    OPTION_RATE,
    OPTION_REQUESTS,
    OPTION_SKEWED
};

struct arguments {
    struct load_settings settings;
    struct trilith_credentials_options credentials;
    bool has_credentials; /* true if credentials were given on the command line */
};

static const struct argp_option options[] = {
    {"targets", 't', "HOST:PORT,...", 0, "nodes; connections are spread over them", 0},
    {"connections", 'c', "N", 0, "keep-alive connections, one request each (64)", 0},
    {"seconds", 's', "N", 0, "measured time, after one second of warm-up (10)", 0},
    {"requests", OPTION_REQUESTS, "N", 0, "measure N requests instead of a time", 0},
    {"rate", OPTION_RATE, "N", 0, "requests a second; latencies count from the scheduled times", 0},
    {"keys", 'k', "N", 0, "number of keys (100000)", 0},
    {"skewed", OPTION_SKEWED, NULL, 0,
     "draw keys by Zipf's law, not uniformly; the hot keys are scattered over all keys", 0},
    {"value-bytes", 'v', "N", 0, "size of values (256)", 0},
    {"mode", 'm', "MODE", 0,
     "put (the default), get, mixed, transfer, tagged-transfer, count, page or batch", 0},
    {"family", 'a', "FAMILY", 0,
     "kv, key-value-store or kvs: where keys are (kv); redis or etcd: another server", 0},
    {"idempotency", 'i', "KIND", 0,
     "session, key or none: a session for each connection, a new key for each write, or no key "
     "(session)",
     0},
    {"fill", 'f', NULL, 0, "put every key once, in order, then end", 0},
    {"query", 'q', "QUERY", 0, "appended to each path, e.g. ?consistency=local", 0},
    {"seed", 'r', "N", 0, "of the key sequence (1)", 0},
    {"no-routing", OPTION_NO_ROUTING, NULL, 0,
     "with shards: send keys to the targets, not to their leaders", 0},
    {"token-file", OPTION_TOKEN_FILE, "FILE", 0, "send the token in this file", 0},
    {"ca", OPTION_CA, "FILE", 0, "trust only the CAs in this file (those of the system)", 0},
    {"secret-file", OPTION_SECRET_FILE, "FILE", 0,
     "derive the root token and the CAs from the nodes' secret file", 0},
    {"client-cert", OPTION_CLIENT_CERT, "FILE", 0, "present this certificate instead of a token",
     0},
    {"client-key", OPTION_CLIENT_KEY, "FILE", 0, "the key of --client-cert", 0},
    {NULL, 'h', NULL, 0, "the same as --help", -1},
    {},
};

static uint32_t parse_count(struct argp_state *state, const char *text, uint32_t max)
{
    char *end;
    unsigned long value = strtoul(text, &end, 10);
    if (*end != '\0' || value == 0 || value > max) {
        argp_error(state, "\"%s\" is not a number between 1 and %u", text, max);
    }
    return (uint32_t)value;
}

static const struct load_family other_families[] = {
    {"key-value-store", "/key-value-store/bench-", "{\"value\":\"", "\"}", NULL, "bench-"},
    {"kvs", "/kvs?key=bench_", "value=", "", NULL, "bench_"},
    {"redis", "bench/", "", "", &redis_protocol, NULL},
    {"etcd", "bench/", "", "", &etcd_protocol, NULL},
    {},
};

static const struct load_family *parse_family(struct argp_state *state, const char *text)
{
    if (strcmp(text, load_kv_family.name) == 0) return &load_kv_family;
    const struct load_family *family = other_families;
    while (family->name != NULL && strcmp(text, family->name) != 0) family++;
    if (family->name == NULL) {
        argp_error(state, "--family is kv, key-value-store, kvs, redis or etcd");
    }
    return family;
}

static enum load_mode parse_mode(struct argp_state *state, const char *text)
{
    if (strcmp(text, "get") == 0) return LOAD_GET;
    if (strcmp(text, "mixed") == 0) return LOAD_MIXED;
    if (strcmp(text, "transfer") == 0) return LOAD_TRANSFER;
    if (strcmp(text, "tagged-transfer") == 0) return LOAD_TAGGED_TRANSFER;
    if (strcmp(text, "count") == 0) return LOAD_COUNT;
    if (strcmp(text, "page") == 0) return LOAD_PAGE;
    if (strcmp(text, "batch") == 0) return LOAD_BATCH;
    if (strcmp(text, "put") != 0)
        argp_error(state,
                   "--mode is put, get, mixed, transfer, tagged-transfer, count, page or batch");
    return LOAD_PUT;
}

static void check_mode(struct argp_state *state, const struct load_settings *settings)
{
    const struct protocol *protocol = settings->family->protocol;
    if (settings->mode >= LOAD_COUNT) {
        if (protocol == NULL || protocol->write_many == NULL)
            argp_error(state, "count, page and batch need --family etcd");
    } else if (settings->mode >= LOAD_TRANSFER && settings->family != &load_kv_family) {
        argp_error(state, "transfers need --family kv");
    }
    if (settings->mode == LOAD_BATCH &&
        (settings->keys_count < LOAD_BATCH_KEYS || settings->value_bytes > BATCH_VALUE_BYTES_MAX)) {
        argp_error(state, "a batch needs at least %u keys, and values of at most %u bytes",
                   LOAD_BATCH_KEYS, BATCH_VALUE_BYTES_MAX);
    }
}

static enum load_idempotency parse_idempotency(struct argp_state *state, const char *text)
{
    if (strcmp(text, "key") == 0) return LOAD_PLAIN_KEYS;
    if (strcmp(text, "none") == 0) return LOAD_NO_KEYS;
    if (strcmp(text, "session") != 0) argp_error(state, "--idempotency is session, key or none");
    return LOAD_SESSIONS;
}

/* Returns the field that the option sets, or NULL if the option is not about credentials. */
static const char **file_of_option(struct trilith_credentials_options *credentials, int key)
{
    switch (key) {
    case OPTION_TOKEN_FILE:
        return &credentials->token_file;
    case OPTION_CA:
        return &credentials->ca_file;
    case OPTION_SECRET_FILE:
        return &credentials->secret_file;
    case OPTION_CLIENT_CERT:
        return &credentials->certificate_file;
    case OPTION_CLIENT_KEY:
        return &credentials->key_file;
    default:
        return NULL;
    }
}

static error_t parse_option(int key, char *text, struct argp_state *state)
{
    struct arguments *arguments = state->input;
    struct load_settings *settings = &arguments->settings;
    const char **file = file_of_option(&arguments->credentials, key);
    if (file != NULL) {
        *file = text;
        arguments->has_credentials = true;
        return 0;
    }

    switch (key) {
    case 'h':
        argp_state_help(state, stdout, ARGP_HELP_STD_HELP);
        break;
    case OPTION_NO_ROUTING:
        settings->is_unrouted = true;
        break;
    case OPTION_SKEWED:
        settings->is_skewed = true;
        break;
    case OPTION_REQUESTS:
        settings->requests_count = parse_count(state, text, UINT32_MAX);
        settings->seconds = LOAD_SECONDS_MAX;
        break;
    case OPTION_RATE:
        settings->rate = parse_count(state, text, LOAD_RATE_MAX);
        break;
    case 't':
        settings->targets = text;
        break;
    case 'c':
        settings->connections_count = parse_count(state, text, LOAD_CONNECTIONS_MAX);
        break;
    case 's':
        settings->seconds = parse_count(state, text, LOAD_SECONDS_MAX);
        break;
    case 'k':
        settings->keys_count = parse_count(state, text, LOAD_KEYS_MAX);
        break;
    case 'v':
        settings->value_bytes = parse_count(state, text, LOAD_VALUE_BYTES_MAX);
        break;
    case 'a':
        settings->family = parse_family(state, text);
        break;
    case 'i':
        settings->idempotency = parse_idempotency(state, text);
        break;
    case 'f':
        settings->is_once = true;
        break;
    case 'q':
        if (strlen(text) > LOAD_QUERY_BYTES_MAX) {
            argp_error(state, "--query has at most %u bytes", LOAD_QUERY_BYTES_MAX);
        }
        settings->query = text;
        break;
    case 'r':
        settings->seed = parse_count(state, text, UINT32_MAX);
        break;
    case 'm':
        settings->mode = parse_mode(state, text);
        break;
    case ARGP_KEY_END:
        check_mode(state, settings);
        break;
    default:
        return ARGP_ERR_UNKNOWN;
    }
    return 0;
}

int main(int argc, char **argv)
{
    const struct argp argp = {
        options, parse_option, NULL, "Puts load on a Trilith cluster and prints one line of JSON.",
        NULL,    NULL,         NULL};
    struct arguments arguments = {.settings = LOAD_SETTINGS_DEFAULT};
    argp_err_exit_status = 2;
    /* argp exits with status 2 on any error. */
    (void)argp_parse(&argp, argc, argv, 0, NULL, &arguments);

    struct load_settings settings = arguments.settings;
    const struct protocol *protocol = settings.family->protocol;
    if (protocol != NULL && settings.value_bytes > protocol->value_bytes_max) {
        (void)fprintf(stderr, "trilith-bench: values for %s have at most %zu bytes\n",
                      settings.family->name, protocol->value_bytes_max);
        return 2;
    }
    if (protocol != NULL && arguments.has_credentials) {
        (void)fprintf(stderr, "trilith-bench: --family %s takes no credentials\n",
                      settings.family->name);
        return 2;
    }

    struct trilith_credentials *credentials = NULL;
    if (protocol == NULL && trilith_credentials_complete(&arguments.credentials)) {
        char message[TRILITH_MESSAGE_BYTES];
        credentials = trilith_credentials_create(&arguments.credentials, message);
        if (credentials == NULL) {
            (void)fprintf(stderr, "trilith-bench: %s\n", message);
            return 2;
        }
    }
    settings.credentials = credentials;

    struct load_result result;
    bool is_complete = load_run(&settings, &result);
    trilith_credentials_destroy(credentials);
    if (!is_complete) {
        (void)fprintf(stderr, "trilith-bench: %s\n",
                      result.denial[0] != '\0' ? result.denial : "too many failures");
        return 1;
    }

    load_print_json(&result);
    return result.ok_count > 0 ? 0 : 1;
}
