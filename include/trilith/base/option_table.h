/* option_table.h - the options of trilithd, with one row for each.
 *
 * Role:       The rows yield enum setting_id, the help, the TRILITH_ variables and the parsing. The
 *             table is in this layer because trilith knows the variables too (variables.h); only
 *             src/trilithd/options.c expands the columns after the first. CONTRIBUTING.md has the
 *             steps for adding an option.
 * Thread:     pure.
 */

#ifndef TL_OPTION_TABLE_H
#define TL_OPTION_TABLE_H

/* FLAG(id, name, group, field, help)                     yes or no; the default is no
 * CHOICE(id, name, group, field, default, other, help)   one of two words; `other` sets the field
 * TIME(id, name, group, field, default, low, high, help) stored in nanoseconds
 * SIZE(id, name, group, field, default, low, high, help) stored in bytes
 * COUNT(id, name, group, argument, field, default, low, high, help)
 * TEXT(id, name, group, argument, function, help)        parsed by a function of options.c
 *
 * id       the name in capitals; the variable is TRILITH_ and the id.
 * group    the heading in the help: enum setting_group, without its prefix.
 * field    the member of struct options that receives the value.
 * default  written as a user would write it, like the inclusive bounds. NULL leaves the field 0.
 * help     may contain {default}, {low} and {high}. Without {default}, the default is appended.
 *
 * Optional members of struct setting_row may follow the help. The rows are parsed in their order,
 * so a row's function can use the fields of the rows above it. */
/* clang-format off */
#define OPTION_TABLE(FLAG, CHOICE, TIME, SIZE, COUNT, TEXT)                                        \
    TEXT(ADDRESS, "address", ESSENTIAL, "HOST:PORT", get_addresses,                                \
        "Address of this node for clients and peers", .variables = {"ip_port", "SOCKET_ADDRESS"})  \
    TEXT(LISTEN, "listen", NETWORK, "HOST:PORT|IP", get_addresses,                                 \
        "Where to listen for HTTP. With a host name, the node listens on all local addresses of "  \
        "that name. An IP address without a port uses the port of --address (default: --address)") \
    TEXT(PEER_LISTEN, "peer-listen", NETWORK, "HOST:PORT", get_addresses,                          \
        "Where to listen for other nodes (default: the host of --address, with its port + 10000)") \
    TEXT(VIEW, "view", ESSENTIAL, "HOST:PORT[/PEERPORT],...", get_addresses,                       \
        "Initial members, including this node; the same list on every node (default: a cluster "   \
        "of only this node)", .variables = {"VIEW"})                                               \
    TEXT(METRICS_LISTEN, "metrics-listen", NETWORK, "HOST:PORT", get_addresses,                    \
        "Where to serve metrics and health checks to anyone, without TLS or tokens (default: "     \
        "nowhere)")                                                                                \
    TEXT(JOIN, "join", ESSENTIAL, "HOST:PORT[/PEERPORT]", get_join,                                \
        "Join a running cluster through one of its members; use this instead of --view")           \
    COUNT(SHARDS, "shards", MEMBERS, "N", node.shards_count, NULL, "1", "24",                      \
        "Form a cluster with N shards, from {low} to {high}. With more than one shard, each "      \
        "needs two nodes. You can change the number later. Such a cluster does not serve etcd's "  \
        "API, even with one shard", .variables = {"SHARD_COUNT"})                                  \
    COUNT(REPLICAS, "replicas", MEMBERS, "K", node.replicas_count, NULL, "1", "16",                \
        "Form a cluster whose shards have at most K nodes each, so that the number of shards "     \
        "follows the number of nodes; use this instead of --shards. Without --view and --join, "   \
        "the node waits to be added to a running cluster",                                         \
        .variables = {"K"}, .then = check_shards)                                                  \
    TEXT(ZONE, "zone", MEMBERS, "NAME", get_zone,                                                  \
        "The data centre, rack or machine of this node. Replicas are placed so that the loss of "  \
        "one zone stops no shard (default: a zone of its own)")                                    \
    FLAG(NON_VOTING, "non-voting", MEMBERS, node.is_non_voting,                                    \
        "Keep a copy of all data without voting, for example to serve local reads and watches at " \
        "another site. Not available with shards", .then = check_non_voting)                       \
    TIME(REPLACE_AFTER, "replace-after", MEMBERS, node.replace_after_ns, "10m", "0", "365d",       \
        "In a cluster with shards, replace a member that has been down or unhealthy for this "     \
        "long. 0 turns replacement off. In any cluster, 0 also stops new nodes from taking over "  \
        "the votes of dead ones ({default}; 0 with SOCKET_ADDRESS)", .then = check_replace_after)  \
                                                                                                   \
    TEXT(CONFIG, "config", ESSENTIAL, "FILE", check_contradictions,                                \
        "Configuration file with lines of the form OPTION = VALUE")                                \
    TEXT(DATA_DIR, "data-dir", ESSENTIAL, "DIR", get_data_dir,                                     \
        "Directory for the node's data (./data/HOST_PORT)")                                        \
    CHOICE(LOG_FORMAT, "log-format", LOGGING, is_log_json, "text", "json",                         \
        "Format of the log on standard error")                                                     \
    CHOICE(LIST_FORMAT, "list-format", OLDER_APIS, http.has_string_lists, "array", "string",       \
        "Format of lists and shard ids in the /key-value-store API; older clients need string")    \
    TEXT(LOG_LEVEL, "log-level", LOGGING, "info|warn|error", get_log_level,                        \
        "Lowest severity that is logged", .default_text = "info")                                  \
    FLAG(CHECK_CONFIG, "check-config", ESSENTIAL, is_check_only,                                   \
        "Check the options and the files that they name, then exit: 0 if they are valid, "         \
        "otherwise 2")                                                                             \
    FLAG(ALLOW_ANY_FS, "allow-any-fs", TESTS, node.allow_any_fs,                                   \
        "Accept a data directory on a file system where fsync does not guarantee durability "      \
        "(tmpfs, overlay, FUSE, NFS); for tests only")                                             \
    FLAG(AWAIT_RESTORE, "await-restore", MEMBERS, node.awaits_restore,                             \
        "Serve no keys until `trilith restore` has filled the new cluster. After that, the "       \
        "option has no effect")                                                                    \
    FLAG(TENTATIVE_WRITES, "tentative-writes", OLDER_APIS, node.has_tentative_writes,              \
        "Let /key-value-store and /kvs accept writes without a quorum. Only this node stores "     \
        "them until a quorum returns, and conflicting ones are then dropped",                      \
        .then = set_client_defaults)                                                               \
    FLAG(ENABLE_FAULT_INJECTION, "enable-fault-injection", TESTS, http.has_fault_injection,        \
        "Allow clients to inject faults into this node; for experiments and tests only")           \
                                                                                                   \
    TEXT(SECRET_FILE, "secret-file", ESSENTIAL, "FILE", get_files,                                 \
        "The cluster's secret, created by `trilith init`. With it, both ports use TLS and "        \
        "clients need tokens. Without it, the node listens only on loopback, unless you give "     \
        "--open")                                                                                  \
    TEXT(TLS_CERT, "tls-cert", SECURITY, "FILE", get_files,                                        \
        "PEM certificate chain for clients (default: a certificate derived from the secret)")      \
    TEXT(TLS_KEY, "tls-key", SECURITY, "FILE", get_files, "PEM key of --tls-cert")                 \
    TEXT(TLS_CLIENT_CA, "tls-client-ca", SECURITY, "FILE", get_files,                              \
        "PEM certificates of the CAs whose client certificates are accepted instead of tokens. A " \
        "client that logs in with a password over TLS must then present such a certificate too")   \
    FLAG(ALLOW_PLAIN_HTTP, "allow-plain-http", SECURITY, http.allows_plain_http,                   \
        "Accept clients without TLS, such as a proxy; they still need tokens",                     \
        .needs_secret = true)                                                                      \
    FLAG(ALLOW_P384, "allow-p384", SECURITY, allows_p384,                                          \
        "Accept P-384 for the key exchanges of clients; such handshakes take more CPU time",       \
        .needs_secret = true)                                                                      \
    FLAG(ALLOW_CORE_DUMPS, "allow-core-dumps", SECURITY, allows_core_dumps,                        \
        "Allow core dumps of a node with --secret-file; they contain the secret and tokens",       \
        .needs_secret = true)                                                                      \
    FLAG(OPEN, "open", SECURITY, is_open,                                                          \
        "Let a node without a secret listen beyond loopback, where anyone who reaches it can "     \
        "read and change all data", .then = check_open)                                            \
    TEXT(ALIAS, "alias", SECURITY, "HOST,...", get_aliases,                                        \
        "Additional names or IP addresses by which clients reach this node; * lets a node "        \
        "without a secret accept any Host header")                                                 \
    TEXT(AUDIT_READS, "audit-reads", SECURITY, "PREFIX,...", get_audited,                          \
        "Log every read of the keys with these prefixes, and refuse a read that cannot be "        \
        "logged; * stands for all keys", .is_repeatable = true)                                    \
                                                                                                   \
    SIZE(LOG_RETAIN, "log-retain", STORAGE, node.log_retain_bytes, "128MiB", "0", LOG_RETAIN_MAX,  \
        "Amount of Raft log to keep, so that a lagging node can catch up without a snapshot")      \
    /* A table must hold two memtables and the pages that a flush replaces. Six of the largest     \
     * maps fit into a 128 TiB address space despite other mappings. */                            \
    SIZE(MAP_SIZE, "map-size", STORAGE, maps.table_bytes, "1TiB", "64MiB", "16TiB",                \
        "Maximum size of each table, at most {high} ({default}, or what fits into the address "    \
        "space)", .then = set_maps)                                                                \
    /* The minimum is enough for the largest request and its response. */                          \
    SIZE(CLIENT_MEMORY, "client-memory", LIMITS, http.held_bytes_max, "256MiB", "32MiB", "1TiB",   \
        "Memory limit for incomplete request bodies and unsent responses")                         \
    /* The minimum is enough for the largest revision. */                                          \
    SIZE(HISTORY, "history", LIMITS, node.history_bytes, "64MiB", "16MiB", "1TiB",                 \
        "Memory for the recent changes from which watches resume, at least {low} ({default}; it "  \
        "grows on demand to hold up to ten minutes of changes, using at most an eighth of the "    \
        "memory)")                                                                                 \
    /* LMDB keeps at most 512 MiB of dirty pages. */                                               \
    SIZE(FLUSH_MEMORY, "flush-memory", LIMITS, node.flush_bytes, "256MiB", "16MiB", "384MiB",      \
        "Memory for the changed pages of the tables while they are flushed to disk, from {low} "   \
        "to {high}. More memory speeds up large tables (56MiB, and up to {default} if the load "   \
        "needs it)", .then = fit_memory)                                                           \
    /* A request of etcd's API becomes one log entry, and may consist of a single value. */        \
    SIZE(MAX_REQUEST_SIZE, "max-request-size", LIMITS, http.request_bytes_max, "1536KiB", "1KiB",  \
        "2MiB", "Maximum size of a request of etcd's API, from {low} to {high}")                   \
    COUNT(MAX_TXN_OPS, "max-txn-ops", LIMITS, "N", http.txn_ops_max, "128", "1", "1024",           \
        "How many comparisons a transaction of etcd's API may contain, and how many operations "   \
        "in each branch; at most {high}")                                                          \
    FLAG(ALLOW_STEPWISE_DELETES, "allow-stepwise-deletes", LIMITS, http.allows_stepwise_deletes,   \
        "Let etcd's DeleteRange take several revisions for a range that is too large for one, "    \
        "instead of refusing it")                                                                  \
    SIZE(MAX_VALUE_SIZE, "max-value-size", LIMITS, http.value_bytes_max, "1MiB", "1", "2MiB",      \
        "Maximum size of a value, at most {high}")                                                 \
                                                                                                   \
    TIME(REQUEST_TIMEOUT, "request-timeout", TIMING, http.request_timeout_ns, "5s", "10ms", "1h",  \
        "How long a request may take before the node responds with an error")                      \
    TIME(WATCH_PROGRESS_INTERVAL, "watch-progress-interval", TIMING, http.progress_interval_ns,    \
        "30s", "1s", "1d",                                                                         \
        "How often an idle watch of etcd's API gets a notification, if it has set "                \
        "progress_notify")                                                                         \
    TIME(START_TIMEOUT, "start-timeout", TIMING, start_timeout_ns, "60s", "0", "1h",               \
        "How long startup waits for the secret file, the node's name and address, its ports and "  \
        "its data directory. After repeated storage failures, the node also delays its start by "  \
        "up to this time. 0s disables both the wait and the delay")                                \
    TIME(ELECTION_TIMEOUT, "election-timeout", TIMING, node.election_timeout_ns, "300ms", "300ms", \
        "5s",                                                                                      \
        "How long followers wait to hear from the leader before they start an election, from "     \
        "{low} to {high}. Raise it on slow networks")                                              \
    TIME(SCRUB_INTERVAL, "scrub-interval", STORAGE, node.scrub_interval_ns, "24h", "0", "365d",    \
        "Time between two background checks of all stored data; 0s disables them")                 \
    FLAG(SKIP_START_CHECK, "skip-start-check", STORAGE, node.skips_start_check,                    \
        "Do not read and verify the tables after the start")                                       \
    FLAG(GAP_FILLING, "gap-filling", STORAGE, node.fills_gaps,                                     \
        "Under overload, rewrite unchanged pages of a table to save disk writes. Only for cloud "  \
        "volumes and disks with protection against power loss")                                    \
    FLAG(NO_GAP_FILLING, "no-gap-filling", STORAGE, refuses_gap_filling,                           \
        "The negation of --gap-filling", .then = choose_gap_filling)                               \
    TIME(DEFRAG_AFTER, "defrag-after", STORAGE, node.defrag_after_ns, "10m", "0", "365d",          \
        "Rewrite a table once most of its pages have been free for this long; 0 turns this off")   \
    COUNT(IDEMPOTENCY_RECORDS, "idempotency-records", LIMITS, "N", node.idempotency_records,       \
        "1310720", "1", "16777216",                                                                \
        "Number of sessions and single Idempotency-Keys to remember; the largest value among the " \
        "members applies", .then = check_records)                                                  \
    TIME(REMOVE_AFTER, "remove-after", MEMBERS, node.remove_after_ns, "0", "0", "365d",            \
        "Remove a member that has lost its vote and has been down for this long. The time must "   \
        "be at least --replace-after; 0 turns removal off", .then = check_remove_after)
/* clang-format on */

/* Expands X(id, ...) for the rows of all kinds. */
#define OPTION_TABLE_EACH(X) OPTION_TABLE(X, X, X, X, X, X)

#endif
