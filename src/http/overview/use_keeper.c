/* use_keeper.c - keeps this node's uses of tokens across restarts, and knows since when they are
 * complete.
 *
 * A member that leaves takes its uses with it. So each change of the members begins a new period,
 * in which the tables of the present members together lack no use. Earlier uses stay in the table.
 */

#include "info_file.h"
#include "overview.h"

constexpr uint64_t SAMPLES_PER_SAVE = 10;

static struct buf *encode(const void *uses)
{
    return token_uses_encode(uses);
}

static const struct info_file_kind file_kind = {.name = "token-uses",
                                                .lost_event = "token_uses_lost",
                                                .not_saved_event = "token_uses_not_saved",
                                                .is_valid = token_uses_are_valid,
                                                .encode = encode};

void use_keeper_open(struct http_server *server)
{
    if (server->options.credentials == NULL || server->options.data_dir == NULL) return;
    server->uses_file = info_file_create(server->options.data_dir, &file_kind, &server->uses);
    struct buf *stored = info_file_read(server->uses_file);
    if (stored != NULL) token_uses_merge(&server->uses, buf_bytes(stored));
    buf_release(stored);
}

/* Begins a new period if the members have changed. */
static void check_members(struct http_server *server)
{
    struct node_status status;
    node_get_status(server->node, &status);
    uint64_t hash = 0;
    for (uint32_t i = 0; i < status.members_count; i++)
        hash ^= hash_checksum(bytes_make(&status.members[i].store_id, sizeof(struct store_id)));

    struct token_uses *uses = &server->uses;
    if (uses->since_ms != 0 && (status.members_count == 0 || hash == uses->members_hash)) return;
    uses->members_hash = hash;
    uses->since_ms = http_clock_ms();
    uses->changes_count++;
}

static bool token_exists(void *context, const char *name)
{
    return strcmp(name, TOKEN_ROOT_NAME) == 0 ||
           token_cache_find_name(context, bytes_of(name)) != NULL;
}

void use_keeper_sample(struct http_server *server)
{
    if (server->uses_file == NULL) return;
    check_members(server);
    /* A cache that is not confirmed may lack tokens. */
    if (server->tokens.state == TOKENS_CONFIRMED && token_cache_refresh(server))
        token_uses_prune(&server->uses, token_exists, &server->tokens);
    if (server->samples_count % SAMPLES_PER_SAVE == 0)
        info_file_maybe_save(server->uses_file, server->uses.changes_count);
}

struct buf *use_keeper_reply(struct http_server *server)
{
    check_members(server);
    return token_uses_encode(&server->uses);
}

void use_keeper_close(struct http_server *server)
{
    if (server->uses_file != NULL)
        info_file_destroy(TL_TAKE(&server->uses_file), server->uses.changes_count);
    token_uses_clear(&server->uses);
}
