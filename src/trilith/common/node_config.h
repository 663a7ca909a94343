/* node_config.h - takes endpoints and credentials from the configuration file of a node. */

#ifndef TRILITH_NODE_CONFIG_H
#define TRILITH_NODE_CONFIG_H

#include <limits.h>

#include "cli.h"
#include "trilith/base/strbuf.h"

#define NODE_CONFIG_PATH "/etc/trilith/trilith.conf"
#define NODE_CONFIG_INSTANCES "/etc/trilith/nodes/*.conf" /* the files of trilithd@.service */

/* The settings of a node that concern a client. A text's data is NULL if the file lacks it. */
struct node_config {
    char path[PATH_MAX];
    struct strbuf endpoints; /* comma-separated HOST:PORT; the node itself comes first */
    struct strbuf address;
    struct strbuf listen;
    struct strbuf peer_listen;
    struct strbuf view;
    struct strbuf join;
    struct strbuf data_dir;
    struct strbuf secret_file;
    struct strbuf certificate_file;
};

/* Reads the file. If `path` is NULL, it reads the first file of NODE_CONFIG_PATH and
 * NODE_CONFIG_INSTANCES that can be opened and has an address, and yields no endpoints if there is
 * none. Returns false after it has printed an error. The caller clears the result in both cases. */
bool node_config_read(const char *path, struct node_config *out_config);
/* Reads the settings of this machine's node as trilithd would: from the file, which the variables
 * override, unless they contradict a named file. Without `path` or TRILITH_CONFIG the file is
 * NODE_CONFIG_PATH, or none. The rest is as for node_config_read(). */
bool node_config_read_own(const char *path, bool uses_default, struct node_config *out_config);
/* Sets cli->credentials from the file's secret, unless the node is open. `ca_file` may be NULL, and
 * otherwise replaces the file's CAs. The credentials are only for config->endpoints. Returns false
 * after it has printed an error. */
bool node_config_load_credentials(const struct node_config *config, const char *ca_file,
                                  struct cli *cli);
void node_config_clear(struct node_config *config);

#endif
