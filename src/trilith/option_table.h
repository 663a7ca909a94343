/* option_table.h - the options of single verbs, with one row for each, in the order of the help.
 *
 * Role:       The rows yield the argp keys, command_options[] and the parsing in command.c.
 *             verb_table.c says which verbs accept an option.
 * Thread:     pure.
 */

#ifndef TRILITH_OPTION_TABLE_H
#define TRILITH_OPTION_TABLE_H

/* FLAG(id, name, field, help)                        sets a member of struct cli_command to true
 * KEY(id, name, argument, field, help)               any bytes; also sets the field's `_bytes`
 * VALUE(id, name, argument, field, expression, help) sets the field to an expression of `value`
 * OWN(id, name, argument, function, help)            calls a function of command.c */
/* clang-format off */
#define VERB_OPTION_TABLE(FLAG, KEY, VALUE, OWN)                                                   \
    VALUE(CONSISTENCY, "consistency", "LEVEL", options.consistency,                                \
        levels[parse_one_of(value, levels)], "linearizable (the default), causal or local")        \
    VALUE(AT, "at", "POSITION", options.scan.at, value->text,                                      \
        "read an earlier state, at a position that checkpoint, history or watch has printed")      \
    VALUE(REVISION, "revision", "N", options.revision, parse_number(value, 1, INT64_MAX),          \
        "the version with this revision, which history has printed")                               \
    VALUE(TYPE, "type", "MEDIA-TYPE", options.write.content_type, value->text,                     \
        "the content type of the value")                                                           \
    VALUE(BY, "by", "N", options.incr_by, parse_number(value, INT64_MIN, INT64_MAX),               \
        "the amount to add (1)")                                                                   \
    OWN(IF_MATCH, "if-match", "REVISION", set_if_match,                                            \
        "only if the key has this revision; with 0, only if the key is absent")                    \
    FLAG(IF_ABSENT, "if-absent", options.write.if_absent, "only if the key is absent")             \
    FLAG(IF_EXISTS, "if-exists", options.write.if_exists, "only if the key exists")                \
    VALUE(TTL, "ttl", "TIME", options.write.ttl_s, parse_seconds(value, TTL_S_MAX),                \
        "the time to live, such as 30s, 5m or 7d")                                                 \
    VALUE(LEASE, "lease", "ID", options.write.lease, parse_number(value, 1, INT64_MAX),            \
        "delete the key when this lease ends")                                                     \
    FLAG(KEEP_EXPIRY, "keep-expiry", options.write.keeps_expiry,                                   \
        "keep the key's deadline or lease; exits with 3 if the key is absent")                     \
    KEY(TAG, "tag", "TAG", options.lease.tag,                                                      \
        "create the lease for keys that contain {TAG}; required in a cluster with shards")         \
    KEY(PREFIX, "prefix", "PREFIX", options.scan.prefix, "the keys that begin with PREFIX")        \
    KEY(ADD_PREFIX, "add-prefix", "PREFIX", options.added_prefix, "put PREFIX before each key")    \
    KEY(START, "start", "KEY", options.scan.start, "the first key of the range")                   \
    KEY(END, "end", "KEY", options.scan.end, "the end of the range, exclusive")                    \
    FLAG(ALL, "all", options.is_all, "show a row for each node, also in a large cluster")          \
    FLAG(YES, "yes", options.is_confirmed,                                                         \
        "with --all: do not ask for confirmation on a terminal")                                   \
    VALUE(SINCE, "since", "POSITION", options.watch.since, value->text,                            \
        "resume after this position, taken from an earlier line or from checkpoint")               \
    FLAG(PREVIOUS, "previous", options.watch.has_previous, "include the previous values")          \
    FLAG(DRY_RUN, "dry-run", options.is_dry_run,                                                   \
        "say what would happen; exits with 1 if it would be refused")                              \
    FLAG(NO_WAIT, "no-wait", options.skips_wait,                                                   \
        "exit as soon as the change has begun, instead of waiting for it to finish")               \
    VALUE(IDEMPOTENCY_KEY, "idempotency-key", "KEY", options.write.idempotency_key, value->text,   \
        "send this Idempotency-Key instead of a random one")                                       \
    VALUE(GROUP, "group", "N", options.group, parse_number(value, 0, UINT32_MAX),                  \
        "only this Raft group (default: all)")                                                     \
    VALUE(FROM, "from", "INDEX", options.config.source_prefix, value->text,                        \
        "the index of the first entry to show")                                                    \
    VALUE(LIMIT, "limit", "N", options.limit, parse_number(value, 1, INT64_MAX),                   \
        "list at most N keys (default: all)")                                                      \
    KEY(DELIMITER, "delimiter", "TEXT", options.ls.delimiter,                                      \
        "list one level, like a directory; TEXT separates the levels of a key")                    \
    FLAG(REVERSE, "reverse", options.scan.reverse, "list keys in descending order")                \
    FLAG(KEYS_ONLY, "keys-only", options.scan.keys_only, "omit the values")                        \
    FLAG(INDEPENDENT_PAGES, "independent-pages", options.scan.independent_pages,                   \
        "read each page of keys at its own moment, instead of one state")                          \
    OWN(LEASED, "leased", "skip|keep", set_leased,                                                 \
        "leave out the keys that have a lease in etcd, or import them as permanent keys")          \
    OWN(COUNT, "count", "N", set_count, "print only the number of keys")                           \
    VALUE(DELETED_FOR, "deleted-for", "TIME", options.versions.deleted_for_s,                      \
        parse_period(value, 1, DELETED_FOR_S_MAX),                                                 \
        "how long a deleted key keeps its versions (30d, or as the rule says so far)")             \
    FLAG(VERSIONS, "versions", options.versions.is_exported,                                       \
        "read a past state of --prefix from the lasting versions, instead of the archive")         \
    FLAG(SKIP_EXPIRING, "skip-expiring", options.versions.skips_expiring,                          \
        "with --versions, leave out the keys that had a TTL or a lease, such as locks")            \
    FLAG(SKIP_LOST, "skip-lost", options.versions.skips_lost,                                      \
        "with --versions, leave out the keys whose past value is purged, displaced or undated")    \
    FLAG(DIFF, "diff", options.config.shows_values,                                                \
        "also show the old and new values, which may be secrets")                                  \
    FLAG(IN_STEPS, "in-steps", options.config.allows_steps,                                        \
        "divide a change that is too large for one transaction; readers then see parts of it")     \
    FLAG(ALLOW_EMPTY, "allow-empty", options.config.allows_empty,                                  \
        "continue although the source has no keys")                                                \
    FLAG(OVERWRITE, "overwrite", options.config.overwrites,                                        \
        "also replace or delete the keys that have changed since the last sync")                   \
    FLAG(REPLACE_ALL, "replace-all", options.config.replaces_all,                                  \
        "continue although all present keys would be deleted")                                     \
    OWN(EXCLUDE, "exclude", "PATTERN", add_exclusion,                                              \
        "leave alone the keys whose names match, such as 'state/*'; may be repeated")              \
    FLAG(NO_GIT, "no-git", options.config.ignores_git,                                             \
        "take the files as they are, including those that Git ignores")                            \
    FLAG(ANY_NAMES, "any-names", options.config.allows_any_names,                                  \
        "allow keys that no mirror could write as files")                                          \
    VALUE(TO, "to", "NUMBER", options.config.release, parse_number(value, 1, INT64_MAX),           \
        "roll back to this release (default: the one before the last sync)")                       \
    FLAG(WAIT, "wait", options.config.awaits_hosts,                                                \
        "wait until all live hosts have applied the release; fails if one rejects it")             \
    VALUE(CHECK, "check", "COMMAND", options.config.check, value->text,                            \
        "a shell command that must accept the files in $TRILITH_GENERATION before the switch")     \
    VALUE(WAVE, "wave", "N", options.config.wave, (uint32_t)parse_number(value, 1, 99),            \
        "report to the cluster, and take a state only after the hosts of wave N - 1")              \
    FLAG(OVERRIDE, "override", options.config.overrides,                                           \
        "replace variables that are already set, such as the defaults of an image")                \
    FLAG(FOLLOW, "follow", options.config.follows,                                                 \
        "keep the directory current, until a signal arrives")                                      \
    VALUE(LOCK_VALUE, "value", "TEXT", options.lock_value, value->text,                            \
        "store this text in the lock, such as the holder's address")                               \
    OWN(DIR, "dir", "DIR", add_dir, "read the data directory of a stopped node")                   \
    FLAG(SALVAGE, "salvage", options.sources.is_salvaging,                                         \
        "with --dir, save what is intact in a damaged directory")                                  \
    OWN(STOP_BEFORE, "stop-before", "GROUP:INDEX", set_stop,                                       \
        "with --dir, leave out this log entry and the later ones of its group")                    \
    VALUE(ETCD, "etcd", "URL", options.sources.etcd_url, value->text,                              \
        "read the keys and leases of a running etcd")                                              \
    FLAG(ARCHIVE, "archive", options.sources.has_archive,                                          \
        "read the archive, at its newest restore point")                                           \
    OWN(UNTIL, "until", "TIME", set_until,                                                         \
        "read the archive's state of this time, such as '2026-01-05 14:30' or '2 hours ago'")      \
    VALUE(UNTIL_REVISION, "until-revision", "N", options.archive.until_revision,                   \
        parse_number(value, 1, RAFT_NUMBER_MAX),                                                   \
        "read the archive's state of this revision; not with shards")                              \
    FLAG(ALL_ENTRIES, "all-entries", options.archive.has_all_entries,                              \
        "read the archive, including the entries after its last restore point")                    \
    OWN(CLUSTER, "cluster", "ID", set_cluster, "choose among several clusters in the archive")     \
    VALUE(TIMELINE, "timeline", "N", options.archive.timeline, parse_number(value, 1, UINT32_MAX), \
        "choose among several timelines in the archive")                                           \
    VALUE(IDENTITY, "identity", "FILE", options.archive.identity, parse_path(value),               \
        "the private key of an encrypted archive")                                                 \
    VALUE(BACKUP_CONFIG, "backup-config", "FILE", options.archive.config_file, parse_path(value),  \
        "the settings of the archive (/etc/trilith/backup.conf)")                                  \
    VALUE(TEMP_DIR, "temp-dir", "DIR", options.temp_dir, parse_path(value),                        \
        "the directory for temporary copies of the data (TMPDIR, or /var/tmp)")                    \
    VALUE(FORMAT, "format", "FORMAT", options.format, value->text,                                 \
        "json (the default), or etcd for a snapshot that etcd can restore")                        \
    FLAG(WITHOUT_DATA, "without-data", options.recover.has_no_data,                                \
        "this machine has no data; use only the named sources")                                    \
    FLAG(NO_ARCHIVE, "no-archive", options.recover.omits_archive,                                  \
        "do not add the archive to a survivor's data, and lose what only the archive has")         \
    FLAG(POINTS, "points", options.archive.shows_points,                                           \
        "list each restore point instead of the periods")                                          \
    FLAG(FORCE, "force", options.archive.is_forced,                                                \
        "make a backup although none is due, and delete nothing")                                  \
    FLAG(ALLOW_MISSING, "allow-missing", options.allows_missing,                                   \
        "continue although some groups or ranges of keys are unavailable")                         \
    FLAG(ALLOW_TORN, "allow-torn", options.allows_torn,                                            \
        "continue although the data is not known to be consistent")                                \
    FLAG(ALLOW_CHANGES, "allow-changes", options.sources.allows_changes,                           \
        "with --etcd, succeed although clients change keys during the copy")                       \
    FLAG(OPEN, "open", options.allows_open,                                                        \
        "let secured data be served without a check of its tokens")                                \
    VALUE(INTERVAL, "interval", "TIME", options.schedule.interval_s,                               \
        parse_period(value, 1, SCHEDULE_INTERVAL_S_MAX),                                           \
        "the time between two backups of your script (1d)")                                        \
    VALUE(DURATION, "duration", "TIME", options.schedule.duration_s,                               \
        parse_period(value, 0, SCHEDULE_INTERVAL_S_MAX), "the time since the backup began (0)")    \
    VALUE(BYTES, "bytes", "N", options.schedule.bytes,                                             \
        parse_number(value, 1, SCHEDULE_BACKUP_BYTES_MAX), "the size of the stored backup")        \
    VALUE(NAME, "name", "NAME", options.schedule.name, value->text,                                \
        "the name of the destination's schedule")                                                  \
    FLAG(LOG, "log", options.schedule.is_log, "the destination's log archive, not its backups")    \
    VALUE(NODES, "nodes", "N", options.demo.nodes_count, parse_number(value, 1, CLI_NODES_MAX),    \
        "how many nodes to start (3 for each shard)")                                              \
    VALUE(SHARDS, "shards", "N", options.demo.shards_count,                                        \
        parse_number(value, 1, CLI_NODES_MAX / 2), "form a cluster with N shards (none)")          \
    FLAG(SECURE, "secure", options.demo.is_secure, "create a secret, and require TLS and tokens")  \
    OWN(READ, "read", "PREFIX", add_grant,                                                         \
        "let the token read the keys with this prefix; may be repeated")                           \
    OWN(WRITE, "write", "PREFIX", add_grant,                                                       \
        "let the token read and write the keys with this prefix; may be repeated")                 \
    OWN(REPORT, "report", "PREFIX", add_grant,                                                     \
        "let mirrors with --wave report on this prefix; may be repeated")                          \
    FLAG(READ_ALL, "read-all", options.token.rights.reads_all, "let the token read all keys")      \
    FLAG(WRITE_ALL, "write-all", options.token.rights.writes_all,                                  \
        "let the token read and write all keys")                                                   \
    FLAG(ADMIN, "admin", options.token.rights.is_admin, "let the token do everything")             \
    FLAG(BACKUP, "backup", options.has_backup, "let the token make backups")                       \
    FLAG(REPLACE, "replace", options.token.rights.replaces,                                        \
        "take away all rights that the command does not name")                                     \
    FLAG(CERTIFICATE, "certificate", options.token.rights.is_certificate,                          \
        "grant the rights to client certificates whose common name is NAME")                       \
    FLAG(ANY_CERTIFICATE, "any-certificate", options.token.rights.is_any_certificate,              \
        "grant the rights to all verified client certificates without their own token")            \
    FLAG(EXPIRED, "expired", options.token.selects_expired,                                        \
        "remove all expired tokens instead of NAME")                                               \
    VALUE(EXPIRES, "expires", "TIME", options.token.expires_s,                                     \
        parse_period(value, 1, CLI_TOKEN_SECONDS_MAX),                                             \
        "the token's lifetime, such as 90d (default: unlimited; for rotate: as before)")           \
    VALUE(OVERLAP, "overlap", "TIME", options.token.overlap_s,                                     \
        parse_period(value, 0, CLI_TOKEN_SECONDS_MAX),                                             \
        "how long the old text stays valid; 0 revokes it at once")                                 \
    VALUE(MODE, "mode", "MODE", mode, value->text, "put (the default), get or mixed")              \
    VALUE(IDEMPOTENCY, "idempotency", "KIND", load.idempotency,                                    \
        parse_one_of(value, idempotency_kinds), "session (the default), key or none")              \
    VALUE(CONNECTIONS, "connections", "N", load.connections_count,                                 \
        parse_number(value, 1, LOAD_CONNECTIONS_MAX),                                              \
        "the number of connections, each with one request at a time (64)")                         \
    VALUE(SECONDS, "seconds", "TIME", load.seconds, parse_seconds(value, LOAD_SECONDS_MAX),        \
        "how long to measure, after one second of warm-up (10s)")                                  \
    VALUE(KEYS, "keys", "N", load.keys_count, parse_number(value, 1, BENCH_KEYS_MAX),              \
        "how many keys to write (10000)")                                                          \
    VALUE(VALUE_BYTES, "value-bytes", "N", load.value_bytes,                                       \
        parse_number(value, 1, LOAD_VALUE_BYTES_MAX), "the size of each value in bytes (256)")     \
    FLAG(NO_ROUTING, "no-routing", cli->is_unrouted,                                               \
        "send requests to the endpoints, not to the leader of each key's tablet")                  \
    FLAG(TABLETS, "tablets", options.shows_tablets,                                                \
        "show the leader, keys and requests of each tablet")                                       \
    VALUE(ZONE, "zone", "NAME", options.members.zone, value->text,                                 \
        "check all nodes of this zone instead of one node")                                        \
    VALUE(MESSAGE, "message", "TEXT", options.message, value->text,                                \
        "tell the clients why their writes are refused, in one line of at most 200 bytes")         \
    OWN(FOR, "for", "TIME", set_pause, "the length of the pause, at most 30d; 0 ends a pause")
/* clang-format on */

#endif
