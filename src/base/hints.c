/* hints.c - the table of hints for users of etcdctl and etcd. */

#include "trilith/base/hints.h"

#include <string.h>

#include "trilith/base/assert.h"

static const struct {
    const char *scopes, *words; /* lists that are separated by spaces */
    const char *text;
} hints[] = {
    {"trilith", "snapshot", "use `backup FILE`, `verify FILE` or `restore FILE`"},
    {"get scan ls", "--until --archive",
     "`history KEY` lists recent versions, and `export --until 14:30 -` reads the archive"},
    {"trilith", "endpoint alarm health", "`status` shows the health of all nodes"},
    {"trilith", "move-leader", "use `leader transfer ADDRESS`"},
    {"trilith", "user role auth",
     "use `init DIR` and `token add NAME`; etcdctl itself manages users and roles"},
    {"trilith", "compact compaction",
     "old versions are dropped automatically; `defrag` returns free space"},
    {"trilith", "elect", "use `lock KEY -- COMMAND`"},
    {"trilith", "check", "`bench` measures the performance, and `scrub` checks the data"},
    {"trilith", "make-mirror", "`export FILE` and `import FILE` copy keys once"},
    {"trilith", "-w --write-out --print-value-only", "use -o json, -o table or -o raw"},
    {"trilith", "--cacert --cert --key", "use --ca, --client-cert and --client-key"},
    {"trilith", "--user --password", "use --token-file; `token add NAME` creates a token"},
    {"trilith", "--command-timeout --dial-timeout", "use --timeout"},
    {"trilith", HINT_NEGATIVE_NUMBER, "write -- before a negative number: `put -- KEY -1`"},
    {"put", "--ignore-lease", "use --keep-expiry"},
    {"get", "--prefix --keys-only --limit", "`scan PREFIX` lists the keys with a prefix"},
    {"get scan ls", "--from-key ...", "`scan --start A --end B` lists a range"},
    {"get scan ls", "--count-only", "use `scan PREFIX --count`"},
    {"get scan ls", "--rev", "use --at with a position that `history KEY` shows"},
    {"del delete watch scan ls", "--prefix", "the prefix follows the option: --prefix PREFIX"},
    {"del delete watch", "--from-key ...", "a range is written as --start A --end B"},
    {"import", "--prefix",
     "--add-prefix PREFIX puts PREFIX before every key of the file; to import only some keys, "
     "select them with `export --prefix`"},
    {"watch", "--rev", "use --since with the position of an earlier line"},
    {"watch", "--prev-kv", "use --previous"},
    {"lease", "...", "the time to live is an option: `lease grant --ttl 60s`"},
    {"lease", "keep-alive", "use `lease keep ID`"},
    {"lease", "timetolive", "use `lease show ID`"},
    {"exec mirror", "...", "write -- before the command"},
    {"txn", "-i --interactive", "`txn FILE` reads a transaction as JSON with if, then and else"},
    {"restore", "--data-dir", "start a new cluster first; `restore FILE` loads the backup into it"},
    {"members", "promote --peer-urls --learner",
     "`members add ADDRESS` takes the client address, and promotion is automatic"},

    {"trilithd", "--initial-cluster",
     "use --view HOST:PORT,... with the client addresses of all nodes"},
    {"trilithd", "--initial-cluster-state",
     "--view forms a new cluster, and --join enters an existing one"},
    {"trilithd", "--initial-cluster-token", "--secret-file keeps the nodes of other clusters out"},
    {"trilithd", "--name --advertise-client-urls --initial-advertise-peer-urls",
     "a node is known by its --address HOST:PORT"},
    {"trilithd", "--listen-client-urls", "use --listen HOST:PORT, if it differs from --address"},
    {"trilithd", "--listen-peer-urls",
     "the peer port is the client port + 10000; see --view and --peer-listen"},
    {"trilithd", "--listen-metrics-urls", "use --metrics-listen HOST:PORT"},
    {"trilithd", "--cert-file --key-file", "use --tls-cert and --tls-key, with --secret-file"},
    {"trilithd", "--trusted-ca-file --client-cert-auth", "use --tls-client-ca"},
    {"trilithd", "--auto-tls --peer-auto-tls --peer-cert-file --peer-key-file",
     "--secret-file enables TLS on both ports"},
    {"trilithd", "--config-file", "use --config, with lines of the form OPTION = VALUE"},
    {"trilithd", "--quota-backend-bytes", "--map-size limits the size of a table"},
    {"trilithd", "--max-request-bytes", "use --max-request-size"},
    {"trilithd", "--snapshot-count", "--log-retain limits the Raft log"},
    {"trilithd", "--heartbeat-interval", "set only --election-timeout"},
    {"trilithd", "--auto-compaction-mode --auto-compaction-retention",
     "old versions are dropped automatically; see --history"},
};

bool hint_is_listed(const char *list, const char *word)
{
    size_t word_count = strcspn(word, "=");
    while (list[0] != '\0') {
        size_t count = strcspn(list, " ");
        if (count == word_count && memcmp(list, word, count) == 0) return true;
        list += count + (list[count] == ' ');
    }
    return false;
}

const char *hint_find(const char *scope, const char *word)
{
    for (size_t i = 0; i < TL_COUNT_OF(hints); i++) {
        if (hint_is_listed(hints[i].scopes, scope) && hint_is_listed(hints[i].words, word))
            return hints[i].text;
    }
    return NULL;
}
