/* lease_check.c - checks that a caller may write all keys of the leases that it uses.
 *
 * A revocation deletes the keys, so it is always checked. Attachments and renewals are checked only
 * for a lease without an owner, because the state machine protects the others. The state machine
 * cannot read tokens, so a key that is attached between the check and the write is not covered.
 *
 * Keys are read linearizably: by a fetch, or from the local replica once it has the revision of the
 * first fetch. An owner may be read from an old state, because a lease never loses its owner.
 */

#include "exchange.h"

#include "trilith/base/alloc.h"

/* The bytes of local pages after which a check continues with a fetch, and so in a later turn. */
#define STEP_BYTES (16u * 1024u)
/* A page after this key shows the owner, and has no keys whose locks could delay a renewal. */
#define LATE_KEY "\xff\xff\xff\xff"

struct lease_check {
    struct node_fetch fetch;
    struct exchange *exchange;
    lease_on_checked on_checked;
    void *context;
    uint64_t deadline_ns;
    uint64_t revision; /* the revision of the first fetch; UINT64_MAX before its result */
    bool is_denied;
    bool needs_keys;   /* true once it is known that the current lease has to be checked */
    struct buf *after; /* owned; the last checked key of the current lease, or NULL */
    uint32_t at;       /* the index of the current lease */
    uint32_t count;
    uint64_t ids[];
};

static void destroy(struct lease_check *check)
{
    buf_release(check->after);
    free(check);
}

/* ---- pages ---- */

static void next_lease(struct lease_check *check)
{
    buf_release(TL_TAKE(&check->after));
    check->needs_keys = false;
    check->at++;
}

/* Returns the key after which the next page of the current lease begins. */
static struct bytes page_start(const struct lease_check *check)
{
    if (!check->needs_keys) return bytes_of(LATE_KEY);
    return check->after != NULL ? buf_bytes(check->after) : bytes_make(NULL, 0);
}

/* Checks the page after page_start(). A missing lease passes, because the write reports it. */
static void check_page(struct lease_check *check, struct bytes source)
{
    struct lease_page page;
    bool is_valid = lease_page_decode(source, &page);
    TL_ASSERT(is_valid); /* fetch_reply_decode() has checked the page of a peer */
    if (!check->needs_keys) {
        check->needs_keys = page.lease.ttl_s != 0 && page.lease.owner.count == 0;
        if (!check->needs_keys) next_lease(check);
        return;
    }

    struct bytes key = bytes_make(NULL, 0);
    bool is_allowed = true;
    for (struct reader keys = reader_make(page.keys); is_allowed && reader_left(&keys) > 0;) {
        key = read_block(&keys);
        is_allowed = exchange_may_write(check->exchange, key);
    }
    if (!is_allowed) check->ids[check->at] = 0;
    check->is_denied |= !is_allowed;

    if (is_allowed && page.has_more) {
        buf_release(check->after);
        check->after = buf_copy(key);
    } else {
        next_lease(check);
    }
}

/* ---- reading; after a local error, the fetch reports the damage and asks another replica ---- */

static void check_in_view(struct lease_check *check, struct view_reader *reader, bool is_current)
{
    struct tl_fault fault;
    enum tl_err err = TL_OK;
    for (size_t bytes = 0; err == TL_OK && check->at < check->count && bytes < STEP_BYTES;) {
        uint64_t id = check->ids[check->at];
        if (!check->needs_keys) {
            struct lease lease;
            bool exists = scan_get_lease(reader, id, &lease, &fault) == TL_OK;
            if (exists && lease.owner.count > 0) {
                next_lease(check);
                continue;
            }
            check->needs_keys = exists;
        }
        if (!is_current) return;

        struct buf *page = buf_create(LEASE_PAGE_BYTES_MAX);
        err = scan_lease_page(reader, id, page_start(check), 0, page, &fault);
        if (err == TL_OK) check_page(check, buf_bytes(page));
        bytes += LEASE_HEAD_BYTES + page->count;
        buf_release(page);
    }
}

/* Checks as much as the local replica can tell. The handler may be using the server's reader. */
static void check_locally(struct lease_check *check)
{
    struct node *node = check->exchange->server->node;
    raft_group group = check->exchange->group;
    struct views *views = node_serves(node, group) ? node_views(node, group) : NULL;
    struct view_reader *reader;
    if (views == NULL || view_reader_create(views, &reader) != TL_OK) return;

    raft_index applied;
    struct tl_fault fault;
    if (view_begin(reader, &applied, &fault) == TL_OK) {
        check_in_view(check, reader, node_applied_revision(node, group) >= check->revision);
        view_end(reader);
    }
    view_reader_destroy(reader);
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err,
                       const struct fetch_result *result);

/* Continues the check. Returns true if it waits for a fetch, and otherwise sets its result. */
static bool proceed(struct lease_check *check, enum tl_err *out_err)
{
    /* The further pages of a large lease are fetched, so that they are prefetched. */
    if (check->at < check->count && !check->needs_keys) check_locally(check);
    *out_err = check->is_denied ? TL_ERR_DENIED : TL_OK;
    if (check->at == check->count) return false;

    const struct exchange *exchange = check->exchange;
    check->fetch = (struct node_fetch){
        .query = {.kind = FETCH_LEASE,
                  .group = exchange->group,
                  .tenant = exchange_tenant(exchange),
                  .lease = check->ids[check->at],
                  .after = page_start(check)},
        .deadline_ns = check->deadline_ns,
        .on_done = on_fetched,
    };
    *out_err = node_fetch(exchange->server->node, &check->fetch);
    pump_wake(exchange->server->pump);
    return *out_err == TL_OK;
}

static void on_fetched(struct node_fetch *fetch, enum tl_err err, const struct fetch_result *result)
{
    struct lease_check *check = TL_CONTAINER_OF(fetch, struct lease_check, fetch);
    if (err == TL_OK) {
        check->revision = TL_MIN(check->revision, result->revision);
        check_page(check, result->rows);
        if (proceed(check, &err)) return;
    }
    check->on_checked(check->context, err, check->ids);
    destroy(check);
}

/* ---- the leases of a command ---- */

/* Adds the leases of all branches. Consecutive operations with the same lease add it once. */
static void add_txn(struct lease_check *check, const struct txn *txn)
{
    for (uint32_t branch = 0; branch < TXN_BRANCHES_COUNT; branch++) {
        for (uint32_t i = 0; i < txn->ops_count[branch]; i++) {
            const struct txn_op *op = &txn->ops[branch][i];
            if (op->type == COMMAND_TXN) add_txn(check, op->nested);
            if (op->lease != 0 && (check->count == 0 || check->ids[check->count - 1] != op->lease))
                check->ids[check->count++] = op->lease;
        }
    }
}

enum tl_err lease_check_begin(struct exchange *exchange, const struct command *command,
                              lease_on_checked on_checked, void *context,
                              struct lease_check **out_check)
{
    TL_ASSERT(command->lease != 0 || command->type == COMMAND_TXN ||
              command->type == COMMAND_RENEW);
    *out_check = NULL;
    if (command->type == COMMAND_GRANT || exchange_is_admin(exchange) ||
        token_allows_all(&exchange->caller->token, RIGHT_WRITE))
        return TL_OK;

    struct txn *txn = NULL;
    enum tl_err err = command->type == COMMAND_TXN ? txn_decode(command->value, &txn) : TL_OK;
    if (err != TL_OK) return err;
    uint32_t ids_max = txn != NULL ? txn_traits(txn).items_count : renew_count(command);
    struct lease_check *check = xmalloc(sizeof *check + ids_max * sizeof check->ids[0]);
    *check = (struct lease_check){
        .exchange = exchange,
        .on_checked = on_checked,
        .context = context,
        .deadline_ns = clock_boottime_ns() + exchange->server->options.request_timeout_ns,
        .revision = UINT64_MAX,
        .needs_keys = command->type == COMMAND_REVOKE,
        .count = txn != NULL ? 0 : ids_max,
    };
    for (uint32_t i = 0; i < check->count; i++) check->ids[i] = renew_lease(command, i);
    if (txn != NULL) add_txn(check, txn);
    txn_destroy(txn);

    if (proceed(check, &err)) {
        *out_check = check;
    } else {
        destroy(check);
    }
    return err;
}

void lease_check_cancel(struct lease_check *check)
{
    node_fetch_cancel(check->exchange->server->node, &check->fetch);
    destroy(check);
}

/* ---- a check for which the exchange waits ---- */

static void on_exchange_checked(void *context, enum tl_err err, const uint64_t *ids)
{
    (void)ids;
    struct exchange *exchange = TL_CAST(exchange, context, EXCHANGE_MAGIC);
    exchange->lease_check = NULL;
    exchange_wait_end(exchange);
    if (err == TL_ERR_DENIED) {
        respond_denial(exchange, REFUSAL_LEASE_KEYS);
    } else {
        exchange->on_changed(exchange, err);
    }
}

static void cancel(struct exchange *exchange)
{
    lease_check_cancel(TL_TAKE(&exchange->lease_check));
}

void exchange_check_leases(struct exchange *exchange, const struct command *command,
                           exchange_on_changed on_checked)
{
    enum tl_err err =
        lease_check_begin(exchange, command, on_exchange_checked, exchange, &exchange->lease_check);
    if (exchange->lease_check == NULL) {
        on_checked(exchange, err);
        return;
    }
    exchange->on_changed = on_checked;
    exchange->on_cancel = cancel;
    exchange_wait_begin(exchange, EXCHANGE_HANDLING);
}
