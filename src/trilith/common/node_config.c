/* node_config.c - see node_config.h.
 *
 * The file belongs to trilithd, which checks all of it. Settings that do not concern a client are
 * ignored here, so that the command line also works with the file of another version.
 */

#include "node_config.h"

#include <arpa/inet.h>
#include <errno.h>
#include <glob.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "trilith/base/address.h"
#include "trilith/base/assert.h"
#include "trilith/base/config_file.h"
#include "trilith/base/variables.h"
#include "trilith/base/utf8.h"
#include "trilith/client/client_credentials.h"

[[gnu::format(printf, 2, 3)]] static bool refuse(const struct node_config *config,
                                                 const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)fprintf(stderr, "trilith: %s: ", utf8_masked_of(config->path).text);
    (void)vfprintf(stderr, format, args);
    (void)fputc('\n', stderr);
    va_end(args);
    return false;
}

static const char *string_of(const struct strbuf *text)
{
    return (const char *)text->data;
}

/* ---- the file ---- */

static bool apply_line(struct node_config *config, struct config_file *file)
{
    const struct {
        const char *name;
        struct strbuf *text;
    } settings[] = {{"address", &config->address},
                    {"listen", &config->listen},
                    {"peer-listen", &config->peer_listen},
                    {"view", &config->view},
                    {"join", &config->join},
                    {"data-dir", &config->data_dir},
                    {"secret-file", &config->secret_file},
                    {"tls-cert", &config->certificate_file}};
    for (size_t i = 0; i < TL_COUNT_OF(settings); i++) {
        if (strcmp(string_of(&file->name), settings[i].name) != 0) continue;
        if (settings[i].text->data != NULL)
            return config_file_refuse(file, "\"%s\" is set twice", settings[i].name);
        strbuf_add(settings[i].text, strbuf_bytes(&file->value));
        return config_file_check_value(file);
    }
    return true;
}

static bool parse_file(struct node_config *config, FILE *in)
{
    struct strbuf content = {};
    bool is_ok = config_file_load(in, &content) || refuse(config, "%s", strerror(errno));

    struct config_file file;
    config_file_begin(&file, strbuf_bytes(&content), CONFIG_NODE);
    while (is_ok && config_file_next(&file) && apply_line(config, &file)) continue;
    if (is_ok && file.error.count > 0)
        is_ok = refuse(config, "line %u: %s", file.line, string_of(&file.error));
    config_file_end(&file);
    strbuf_clear(&content);
    return is_ok;
}

/* Checks that only root or the caller can write the file, because its author chooses a secret file
 * and the hosts that receive the root token. */
static bool check_owner(const struct node_config *config, FILE *file)
{
    struct stat status;
    if (fstat(fileno(file), &status) != 0) return refuse(config, "%s", strerror(errno));
    bool has_trusted_owner = status.st_uid == 0 || status.st_uid == geteuid();
    return (has_trusted_owner && (status.st_mode & (S_IWGRP | S_IWOTH)) == 0) ||
           refuse(config, "another user can change the file; let only root write it, or name it "
                          "with --config, or name the nodes with -e");
}

/* ---- endpoints ---- */

static bool has_endpoint(const struct strbuf *list, struct bytes endpoint)
{
    for (size_t at = 0, count; at < list->count; at += count + 1) {
        count = strcspn(string_of(list) + at, ",");
        if (bytes_equal(bytes_make(list->data + at, count), endpoint)) return true;
    }
    return false;
}

static void add_endpoint(struct strbuf *list, struct bytes endpoint)
{
    if (has_endpoint(list, endpoint)) return;
    if (list->count > 0) strbuf_add_byte(list, ',');
    strbuf_add(list, endpoint);
}

/* Adds a comma-separated list of nodes to the endpoints. URLs are refused, so the file cannot turn
 * TLS off with http://. */
static bool add_nodes(struct node_config *config, const char *name, const struct strbuf *nodes)
{
    for (const char *at = string_of(nodes); at != NULL;) {
        at += strspn(at, " ");
        struct bytes node = bytes_make(at, strcspn(at, ","));
        at = at[node.count] == ',' ? at + node.count + 1 : NULL;
        while (node.count > 0 && node.data[node.count - 1] == ' ') node.count--;
        char address[CLI_ENDPOINT_BYTES], peer_address[CLI_ENDPOINT_BYTES];
        if (address_parse_node(node, address, peer_address, sizeof address) != TL_OK) {
            return refuse(config, "%s: \"%.*s\" is not the HOST:PORT of a node", name,
                          (int)node.count, (const char *)node.data);
        }
        add_endpoint(&config->endpoints, bytes_of(address));
    }
    return true;
}

/* Adds the node's listen address to the endpoints, unless the node's certificate lacks that name.
 * Behind NAT, a machine may be unable to reach its own public address. */
static bool add_listener(struct node_config *config)
{
    const char *text = string_of(&config->listen);
    if (text == NULL) return true;

    /* A bare IP address has the port of the setting `address`. */
    struct address listener;
    struct in6_addr ip;
    bool is_ip = inet_pton(AF_INET, text, &ip) == 1 || inet_pton(AF_INET6, text, &ip) == 1;
    if (address_parse(strbuf_bytes(is_ip ? &config->address : &config->listen), &listener) !=
        TL_OK) {
        return refuse(config, "listen: \"%s\" is neither a HOST:PORT nor an IP address", text);
    }
    if (is_ip) (void)snprintf(listener.host, sizeof listener.host, "%s", text);

    bool is_ipv6 = strchr(listener.host, ':') != NULL;
    const char *loopback = is_ipv6 ? "::1" : "127.0.0.1";
    const char *host = address_is_wildcard(&listener) ? loopback : listener.host;
    bool is_in_certificate = config->certificate_file.data == NULL &&
                             (strcmp(host, loopback) == 0 || strcmp(host, "localhost") == 0);
    if (config->secret_file.data != NULL && !is_in_certificate) return true;

    char endpoint[CLI_ENDPOINT_BYTES];
    (void)snprintf(endpoint, sizeof endpoint, is_ipv6 ? "[%s]:%u" : "%s:%u", host,
                   (unsigned)listener.port);
    add_endpoint(&config->endpoints, bytes_of(endpoint));
    return true;
}

static bool add_endpoints(struct node_config *config)
{
    return add_nodes(config, "address", &config->address) && add_listener(config) &&
           add_nodes(config, "view", &config->view) && add_nodes(config, "join", &config->join);
}

/* Reads one file. Unless the user has named it, a file that cannot be opened or has no address is
 * no error, and yields no endpoints. */
static bool read_file(const char *path, bool is_named, struct node_config *config)
{
    node_config_clear(config);
    (void)snprintf(config->path, sizeof config->path, "%s", path);
    FILE *file = fopen(path, "re");
    if (file == NULL) return !is_named || refuse(config, "%s", strerror(errno));
    bool is_ok = parse_file(config, file);
    bool has_address = config->address.data != NULL;
    if (is_ok && has_address && !is_named) is_ok = check_owner(config, file);
    (void)fclose(file); /* The file was only read. */
    if (!is_ok) return false;
    if (!has_address) return !is_named || refuse(config, "the file has no address");
    return add_endpoints(config);
}

/* Returns whether two files name the same secret, and have a node in common. */
static bool is_same_cluster(const struct node_config *a, const struct node_config *b)
{
    if (!bytes_equal(strbuf_bytes(&a->secret_file), strbuf_bytes(&b->secret_file))) return false;
    const struct strbuf *list = &a->endpoints;
    for (size_t at = 0, count; at < list->count; at += count + 1) {
        count = strcspn(string_of(list) + at, ",");
        if (has_endpoint(&b->endpoints, bytes_make(list->data + at, count))) return true;
    }
    return false;
}

/* Reads the first file of NODE_CONFIG_INSTANCES that has an address. The other files must describe
 * the same cluster, because the order of the names must not decide where a command is executed. */
static bool read_instances(struct node_config *config)
{
    glob_t files = {};
    size_t count = glob(NODE_CONFIG_INSTANCES, 0, NULL, &files) == 0 ? files.gl_pathc : 0;
    struct node_config other = {.path = ""};
    bool is_ok = true;
    for (size_t i = 0; i < count && is_ok; i++) {
        is_ok = read_file(files.gl_pathv[i], false, config->endpoints.count == 0 ? config : &other);
        if (is_ok && other.endpoints.count > 0 && !is_same_cluster(config, &other)) {
            is_ok = refuse(config, "%s may belong to another cluster; choose a file with --config",
                           other.path);
        }
    }
    node_config_clear(&other);
    globfree(&files);
    return is_ok;
}

bool node_config_read(const char *path, struct node_config *out_config)
{
    *out_config = (struct node_config){.path = ""};
    if (path != NULL) return read_file(path, true, out_config);
    if (!read_file(NODE_CONFIG_PATH, false, out_config)) return false;
    return out_config->endpoints.count > 0 || read_instances(out_config);
}

/* Replaces settings by their variables. A variable must not silently lead to another node than the
 * file that the user has named. */
static bool apply_variables(struct node_config *config, bool is_named)
{
    const struct {
        const char *name;
        struct strbuf *text;
        bool identifies_node;
    } variables[] = {{"TRILITH_ADDRESS", &config->address, true},
                     {"TRILITH_LISTEN", &config->listen, false},
                     {"TRILITH_PEER_LISTEN", &config->peer_listen, false},
                     {"TRILITH_VIEW", &config->view, true},
                     {"TRILITH_JOIN", &config->join, true},
                     {"TRILITH_DATA_DIR", &config->data_dir, true}};
    bool has_any = false;
    for (size_t i = 0; i < TL_COUNT_OF(variables); i++) {
        const char *value = variables_get(variables[i].name);
        struct strbuf *text = variables[i].text;
        if (value == NULL) continue;
        if (is_named && variables[i].identifies_node && text->data != NULL &&
            strcmp(string_of(text), value) != 0) {
            return refuse(config,
                          "the variable %s contradicts the file; remove one of the two settings",
                          variables[i].name);
        }
        strbuf_clear(text);
        strbuf_add(text, bytes_of(value));
        has_any = true;
    }
    if (has_any) (void)snprintf(config->path, sizeof config->path, "the environment");
    return true;
}

bool node_config_read_own(const char *path, bool uses_default, struct node_config *out_config)
{
    struct node_config *config = out_config;
    *config = (struct node_config){.path = ""};
    if (path == NULL) path = variables_get("TRILITH_CONFIG");
    if (path != NULL && !read_file(path, true, config)) return false;
    if (path == NULL && uses_default && !read_file(NODE_CONFIG_PATH, false, config)) return false;
    if (!apply_variables(config, path != NULL)) return false;

    strbuf_clear(&config->endpoints);
    return config->address.data == NULL || add_endpoints(config);
}

void node_config_clear(struct node_config *config)
{
    strbuf_clear(&config->endpoints);
    strbuf_clear(&config->address);
    strbuf_clear(&config->listen);
    strbuf_clear(&config->peer_listen);
    strbuf_clear(&config->view);
    strbuf_clear(&config->join);
    strbuf_clear(&config->data_dir);
    strbuf_clear(&config->secret_file);
    strbuf_clear(&config->certificate_file);
}

/* ---- credentials ---- */

/* Checks that the path is absolute. A relative path would let files in the working directory decide
 * whom the client trusts. */
static bool check_path(const struct node_config *config, const char *name,
                       const struct strbuf *path)
{
    return path->data == NULL || path->data[0] == '/' ||
           refuse(config, "%s must be an absolute path", name);
}

/* Finds out whether the first line of the secret file is `open`. In that state all members accept
 * plain requests, and some may have no TLS. */
static bool read_is_open(const struct node_config *config, bool *out_is_open)
{
    const char *path = string_of(&config->secret_file);
    char reason[SECRET_MESSAGE_BYTES];
    struct secrets secrets;
    bool is_read = secrets_read(path, &secrets, reason);
    *out_is_open = is_read && secrets.is_open_first;
    explicit_bzero(&secrets, sizeof secrets);
    if (is_read) return true;
    bool is_denied = access(path, R_OK) != 0 && errno == EACCES;
    return refuse(config, "the secret file %s: %s; %sgive --token-file and --ca", path, reason,
                  is_denied ? "run the command with sudo, or " : "provide the file, or ");
}

/* Adds the chain in tls-cert, which the node presents, to the trusted CAs. An unreadable chain is
 * only a warning, because the other members may still be reachable. */
static void trust_certificates(const struct node_config *config, struct cli *cli)
{
    char message[TRILITH_MESSAGE_BYTES];
    const char *path = string_of(&config->certificate_file);
    if (!client_credentials_trust_chain(cli->credentials, path, message)) {
        (void)fprintf(stderr, "trilith: warning: %s: tls-cert: %s\n",
                      utf8_masked_of(config->path).text, message);
    }
}

bool node_config_load_credentials(const struct node_config *config, const char *ca_file,
                                  struct cli *cli)
{
    struct trilith_credentials_options options = {.ca_file = ca_file};
    bool is_open = true;
    if (!check_path(config, "secret-file", &config->secret_file) ||
        !check_path(config, "tls-cert", &config->certificate_file) ||
        (config->secret_file.data != NULL && !read_is_open(config, &is_open))) {
        return false;
    }
    if (is_open) return ca_file == NULL || cli_load_credentials(cli, &options);
    options.secret_file = string_of(&config->secret_file);
    if (!cli_load_credentials(cli, &options)) return false;
    if (ca_file == NULL && config->certificate_file.data != NULL) trust_certificates(config, cli);
    return true;
}
