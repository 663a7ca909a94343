/* local_cluster.c - see local_cluster.h. */

#include "local_cluster.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "../admin/init.h"
#include "../common/output_file.h"
#include "trilith/base/assert.h"
#include "trilith/base/file.h"
#include "trilith/base/variables.h"

#define PORT_FIRST 8081u
#define PORT_LAST 22000u /* low enough that peer ports stay below the ephemeral range */
#define PEER_PORT_OFFSET 10000u
#define PORTS_STEP 100u
#define START_MS_MAX 60000u
#define POLL_MS 20u
#define LOG_BYTES_MAX 16384u /* the part of a node's log that is searched for the ready event */

static const int signals[] = {SIGINT, SIGTERM, SIGHUP};

/* ---- the keeper ---- */

struct keeper {
    struct local_cluster cluster;
    int user; /* the socket to the parent process */
    char program[PATH_MAX];
    pid_t pids[CLI_NODES_MAX]; /* 0 for a node that is not running */
    char log[LOG_BYTES_MAX + 1];
};

/* Waits up to `ms` milliseconds. Returns false if the parent process has exited or wants the
 * cluster stopped. */
static bool is_wanted(const struct keeper *keeper, uint32_t ms)
{
    struct pollfd user = {.fd = keeper->user, .events = POLLIN};
    return poll(&user, 1, (int)ms) == 0;
}

static bool is_free(uint32_t port)
{
    const struct sockaddr_in address = {.sin_family = AF_INET,
                                        .sin_port = htons((uint16_t)port),
                                        .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int on = 1;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    bool is_free = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
                   bind(fd, (const struct sockaddr *)&address, sizeof address) == 0;
    if (fd >= 0) (void)close(fd);
    return is_free;
}

/* Chooses consecutive free ports for the nodes, preferably from PORT_FIRST on. Returns false after
 * printing an error. */
static bool choose_ports(struct local_cluster *cluster)
{
    for (uint32_t port = PORT_FIRST; port < PORT_LAST; port += PORTS_STEP) {
        uint32_t count = 0;
        while (count < cluster->nodes_count && is_free(port + count) &&
               is_free(port + count + PEER_PORT_OFFSET)) {
            count++;
        }
        if (count < cluster->nodes_count) continue;

        cluster->port = (uint16_t)port;
        size_t at = 0;
        for (uint32_t i = 0; i < count; i++) {
            at += (size_t)snprintf(cluster->endpoints + at, sizeof cluster->endpoints - at,
                                   "%s127.0.0.1:%u", i > 0 ? "," : "", port + i);
        }
        TL_ASSERT(at < sizeof cluster->endpoints);
        return true;
    }

    (void)fprintf(stderr, "trilith: there are no %u free ports\n", cluster->nodes_count);
    return false;
}

/* Executes node `i` in a child of the keeper. exec closes the keeper's other descriptors. */
[[noreturn]] static void run_node(const struct keeper *keeper, uint32_t i, pid_t keeper_pid)
{
    const struct local_cluster *cluster = &keeper->cluster;
    char address[32], name[16], log[32], shards[32];
    (void)snprintf(address, sizeof address, "127.0.0.1:%u", cluster->port + i);
    (void)snprintf(name, sizeof name, "%u", cluster->port + i);
    (void)snprintf(log, sizeof log, "%s.log", name);
    (void)snprintf(shards, sizeof shards, "--shards=%u", cluster->shards_count);

    int rc = prctl(PR_SET_PDEATHSIG, SIGKILL);
    TL_ASSERT(rc == 0);
    if (getppid() != keeper_pid) _exit(1); /* the keeper died before prctl() */
    for (size_t k = 0; k < TL_COUNT_OF(signals); k++) (void)signal(signals[k], SIG_DFL);
    int fd = open(log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd >= 0) (void)dup2(fd, STDERR_FILENO);

    /* In the container of a real node, these variables describe that node and its cluster. */
    static const char *const foreign[] = {
        "TRILITH_AWAIT_RESTORE",  "TRILITH_CONFIG",      "TRILITH_JOIN",   "TRILITH_LISTEN",
        "TRILITH_METRICS_LISTEN", "TRILITH_NON_VOTING",  "TRILITH_OPEN",   "TRILITH_PEER_LISTEN",
        "TRILITH_REPLICAS",       "TRILITH_SECRET_FILE", "TRILITH_SHARDS", "TRILITH_TLS_CERT",
        "TRILITH_TLS_CLIENT_CA",  "TRILITH_TLS_KEY"};
    for (size_t k = 0; k < TL_COUNT_OF(foreign); k++) (void)unsetenv(foreign[k]);

    const char *optional[2] = {NULL, NULL}; /* the first NULL ends the arguments */
    size_t count = 0;
    if (cluster->shards_count > 0) optional[count++] = shards;
    if (cluster->is_secure)
        optional[count++] = "--secret-file=" LOCAL_CLUSTER_KEYS "/" KEY_FILE_SECRET;
    (void)execlp(keeper->program, "trilithd", "--address", address, "--view", cluster->endpoints,
                 "--data-dir", name, "--enable-fault-injection", "--allow-any-fs",
                 "--start-timeout", "0s", "--log-format", "text", optional[0], optional[1],
                 (char *)NULL);
    (void)fprintf(stderr, "%s: %s%s\n", keeper->program, strerror(errno),
                  errno == ENOENT ? "; it must be in the directory of trilith, or in PATH" : "");
    _exit(1);
}

static void start_node(struct keeper *keeper, uint32_t i)
{
    pid_t keeper_pid = getpid();
    pid_t pid = fork();
    if (pid == 0) run_node(keeper, i, keeper_pid);
    keeper->pids[i] = TL_MAX(pid, 0);
}

/* Returns whether the node has exited, or was never started. */
static bool has_ended(struct keeper *keeper, uint32_t i)
{
    pid_t pid = keeper->pids[i];
    if (pid > 0 && waitpid(pid, NULL, WNOHANG) == pid) keeper->pids[i] = 0;
    return keeper->pids[i] == 0;
}

/* Reads the beginning of the log of node `i` into `keeper->log`. */
static void read_log(struct keeper *keeper, uint32_t i)
{
    char name[32];
    (void)snprintf(name, sizeof name, "%u.log", keeper->cluster.port + i);
    (void)file_read_text(name, keeper->log, LOG_BYTES_MAX + 1);
}

/* Returns whether the node has logged that it is ready. Probing its port would not do, because
 * another program may be listening there. */
static bool is_ready(struct keeper *keeper, uint32_t i)
{
    read_log(keeper, i);
    return strstr(keeper->log, " event=ready ") != NULL;
}

/* Prints that node `i` has failed to start, and its log. */
static void report_node(struct keeper *keeper, uint32_t i)
{
    read_log(keeper, i);
    (void)fprintf(stderr, "trilith: 127.0.0.1:%u did not become ready; its log:\n%s",
                  keeper->cluster.port + i, keeper->log);
}

static bool start_nodes(struct keeper *keeper)
{
    const struct local_cluster *cluster = &keeper->cluster;
    for (uint32_t i = 0; i < cluster->nodes_count; i++) start_node(keeper, i);

    uint32_t waited_ms = 0;
    for (uint32_t i = 0; i < cluster->nodes_count;) {
        /* All nodes are checked, because node `i` may be waiting for another. */
        for (uint32_t k = 0; k < cluster->nodes_count; k++) {
            if (!has_ended(keeper, k)) continue;
            report_node(keeper, k);
            return false;
        }
        if (is_ready(keeper, i)) {
            i++;
        } else if (waited_ms > START_MS_MAX) {
            report_node(keeper, i);
            return false;
        } else if (!is_wanted(keeper, POLL_MS)) {
            return false;
        }
        waited_ms += POLL_MS;
    }
    return true;
}

static void keep_nodes(struct keeper *keeper)
{
    /* True if the node was already down at the last check. */
    bool was_over[CLI_NODES_MAX] = {};
    while (is_wanted(keeper, LOCAL_CLUSTER_PAUSE_S * 1000)) {
        for (uint32_t i = 0; i < keeper->cluster.nodes_count; i++) {
            bool is_over = has_ended(keeper, i);
            if (is_over && was_over[i]) start_node(keeper, i);
            was_over[i] = is_over && !was_over[i];
        }
    }
}

/* Kills the nodes and removes their directory. Their data is discarded, so they need no clean
 * shutdown. */
static void end_nodes(struct keeper *keeper)
{
    for (uint32_t i = 0; i < keeper->cluster.nodes_count; i++) {
        if (keeper->pids[i] > 0) (void)kill(keeper->pids[i], SIGKILL);
    }
    while (wait(NULL) > 0) {
    }
    cli_remove_tree(keeper->cluster.directory);
}

/* Makes the directory, and enters it. */
static bool make_directory(char *out_path)
{
    const char *parent = variables_get("TMPDIR");
    /* The template is split so that tests/lint/tidy.sh does not take it for a to-do marker. */
    (void)snprintf(out_path, PATH_MAX, "%s/trilith-demo.%s", parent != NULL ? parent : "/tmp",
                   "XX"
                   "XX"
                   "XX");
    if (mkdtemp(out_path) != NULL && chdir(out_path) == 0 && getcwd(out_path, PATH_MAX) != NULL) {
        return true;
    }
    (void)fprintf(stderr, "trilith: %s: %s; TMPDIR can name another directory\n", out_path,
                  strerror(errno));
    return false;
}

static bool make_keys(void)
{
    static struct key_files files;
    if (!key_files_write(LOCAL_CLUSTER_KEYS, &files)) return false;
    char message[SECRET_MESSAGE_BYTES];
    size_t bytes;
    char *line = secret_text_read(files.token, TOKEN_TEXT_BYTES, &bytes, NULL, message);
    if (line == NULL) (void)fprintf(stderr, "trilith: demo: %s: %s\n", files.token, message);
    struct output_file file;
    bool is_open = line != NULL &&
                   output_file_open(&file, "demo", LOCAL_CLUSTER_KEYS "/" LOCAL_CLUSTER_HEADER);
    if (is_open) (void)fprintf(file.out, "Authorization: Bearer %s", line);
    secret_text_free(line, bytes);
    return is_open && output_file_commit(&file);
}

/* Runs the keeper process. It has its own session, so that Ctrl-C and other terminal signals reach
 * only the parent. */
[[noreturn]] static void run_keeper(struct keeper *keeper)
{
    struct local_cluster *cluster = &keeper->cluster;
    (void)setsid();
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) (void)signal(signals[i], SIG_IGN);
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (null < 0 || dup2(null, STDIN_FILENO) < 0 || dup2(null, STDOUT_FILENO) < 0) {
        (void)fprintf(stderr, "trilith: demo: /dev/null: %s\n", strerror(errno));
        _exit(1);
    }
    cli_find_server(keeper->program);
    if (!choose_ports(cluster) || !make_directory(cluster->directory)) _exit(1);
    if ((!cluster->is_secure || make_keys()) && start_nodes(keeper) &&
        send(keeper->user, cluster, sizeof *cluster, MSG_NOSIGNAL) == sizeof *cluster) {
        keep_nodes(keeper);
    }
    end_nodes(keeper);
    _exit(0);
}

/* ---- the parent process ---- */

static struct {
    pid_t keeper;
    int socket;
} user;

void local_cluster_stop(void)
{
    (void)close(user.socket);
    while (waitpid(user.keeper, NULL, 0) < 0 && errno == EINTR) {
    }
}

/* Stops the cluster with async-signal-safe calls only. The raised signal is delivered when the
 * handler returns, and ends the process. */
static void on_signal(int number)
{
    local_cluster_stop();
    (void)raise(number);
}

bool local_cluster_start(uint32_t nodes_count, uint32_t shards_count, bool is_secure,
                         struct local_cluster *out_cluster)
{
    TL_ASSERT(nodes_count >= 1);
    TL_ASSERT(nodes_count <= CLI_NODES_MAX);

    int sockets[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) != 0 ||
        (user.keeper = fork()) < 0) {
        (void)fprintf(stderr, "trilith: demo: %s\n", strerror(errno));
        return false;
    }

    user.socket = sockets[0];
    if (user.keeper == 0) {
        (void)close(sockets[0]);
        static struct keeper keeper;
        keeper.cluster.nodes_count = nodes_count;
        keeper.cluster.shards_count = shards_count;
        keeper.cluster.is_secure = is_secure;
        keeper.user = sockets[1];
        run_keeper(&keeper);
    }

    (void)close(sockets[1]);
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};
    for (size_t i = 0; i < TL_COUNT_OF(signals); i++) (void)sigaction(signals[i], &action, NULL);

    /* The keeper sends the description once all nodes are ready, or exits without it. */
    if (recv(user.socket, out_cluster, sizeof *out_cluster, 0) == sizeof *out_cluster) return true;
    local_cluster_stop();
    return false;
}
