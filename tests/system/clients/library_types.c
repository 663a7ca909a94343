/* library_types.c - sends each condition and operation of libtrilith to a real node, with keys and
 * values that are not text, and checks the typed results. Its argument is the endpoint. With a
 * second argument, it only checks scans of several pages. */

#undef NDEBUG
#include <assert.h>
#include <string.h>

#include <trilith/client.h>

#define KEY(text) .key = (text), .key_bytes = sizeof(text) - 1
#define VALUE(text) .value = (text), .value_bytes = sizeof(text) - 1
#define EQUALS(data, bytes, text) \
    ((bytes) == sizeof(text) - 1 && memcmp(data, text, sizeof(text)) == 0)

static void write_keys(struct trilith_client *client, uint64_t lease)
{
    const struct trilith_condition absent = {.kind = TRILITH_IF_ABSENT, KEY("t/\xff")};
    const struct trilith_op ops[] = {
        {.kind = TRILITH_OP_PUT, KEY("t/\xff"), VALUE("\xfe\0"), .content_type = "image/png"},
        {.kind = TRILITH_OP_APPEND, KEY("t/a\0\""), VALUE("x\0\n"), .ttl_s = 1000},
        {.kind = TRILITH_OP_INCR, KEY("t/n"), .by = INT64_MIN + 1, .lease = lease},
        {.kind = TRILITH_OP_PUT, KEY("t/\xfe")},
        {.kind = TRILITH_OP_DELETE, KEY("t/none")},
    };
    const struct trilith_transaction txn = {&absent, 1, ops, 5, NULL, 0};
    struct trilith_response response;
    enum trilith_status status = trilith_txn(client, &txn, NULL, &response);
    const struct trilith_txn_result *result = trilith_txn_result(&response);
    assert(status == TRILITH_OK && result->succeeded && result->results_count == 5);
    assert(trilith_txn_result(&response) == result && trilith_scan_result(&response) == NULL);
    const struct trilith_op_result *results = result->results;
    assert(EQUALS(results[0].item.key, results[0].item.key_bytes, "t/\xff"));
    assert(results[0].item.revision == result->revision && results[0].item.version == 1);
    assert(results[1].number == 3 && results[2].number == INT64_MIN + 1 && !results[4].existed);
    trilith_response_clear(&response);
}

static void check_conditions(struct trilith_client *client)
{
    struct trilith_condition conditions[] = {
        {.kind = TRILITH_IF_EXISTS, KEY("t/n")},
        {.kind = TRILITH_IF_VALUE, KEY("t/\xff"), VALUE("\xfe\0")},
        {.kind = TRILITH_IF_REVISION, KEY("t/none")},
        {.kind = TRILITH_IF_VERSION, KEY("t/n"), .number = 1},
    };
    const struct trilith_op get = {.kind = TRILITH_OP_GET, KEY("t/\xff")};
    const struct trilith_transaction txn = {conditions, 4, NULL, 0, &get, 1};
    struct trilith_response response;
    assert(trilith_txn(client, &txn, NULL, &response) == TRILITH_OK);
    assert(trilith_txn_result(&response)->results_count == 0);
    trilith_response_clear(&response);
    conditions[3].number = 2;
    assert(trilith_txn(client, &txn, NULL, &response) == TRILITH_CONDITION_FAILED);
    const struct trilith_op_result *result = trilith_txn_result(&response)->results;
    assert(result->existed && EQUALS(result->item.value, result->item.value_bytes, "\xfe\0"));
    assert(strcmp(result->item.content_type, "image/png") == 0);
    trilith_response_clear(&response);
    conditions[3].kind = 99;
    assert(trilith_txn(client, &txn, NULL, &response) == TRILITH_USAGE);
    assert(trilith_txn_result(&response) == NULL);
}

static void check_scans(struct trilith_client *client, uint64_t lease)
{
    struct trilith_scan_options options = {.prefix = "t/", .prefix_bytes = 2, .limit = 3};
    struct trilith_response response;
    assert(trilith_scan(client, &options, &response) == TRILITH_OK);
    const struct trilith_page *page = trilith_scan_result(&response);
    assert(page->items_count == 3 && EQUALS(page->next, page->next_bytes, "t/\xfe"));
    const struct trilith_item *items = page->items;
    assert(EQUALS(items[0].key, items[0].key_bytes, "t/a\0\"") && items[0].ttl_s > 900);
    assert(EQUALS(items[0].value, items[0].value_bytes, "x\0\n") && items[1].lease == lease);
    assert(EQUALS(items[2].value, items[2].value_bytes, ""));
    trilith_response_clear(&response);
    options = (struct trilith_scan_options){.prefix = "t/", .prefix_bytes = 2, .count_only = true};
    assert(trilith_scan(client, &options, &response) == TRILITH_OK);
    page = trilith_scan_result(&response);
    assert(page->items_count == 0 && page->keys_count == 4 && page->next == NULL);
    trilith_response_clear(&response);
}

static enum trilith_status put_text(struct trilith_client *client, const char *key,
                                    const char *value, uint64_t if_match, uint64_t *out_revision)
{
    const struct trilith_write_options options = {.if_match = if_match};
    struct trilith_response response;
    enum trilith_status status =
        trilith_put(client, key, strlen(key), value, strlen(value), &options, &response);
    if (out_revision != NULL) *out_revision = response.revision;
    trilith_response_clear(&response);
    return status;
}

/* Whatever revision a response reports, a write with that condition loses no other write. */
static void check_absent_revision(struct trilith_client *client)
{
    struct trilith_response response;
    assert(trilith_get(client, "cas", 3, NULL, &response) == TRILITH_NOT_FOUND);
    uint64_t absent = response.revision, revision;
    trilith_response_clear(&response);
    assert(put_text(client, "cas", "first", absent, NULL) == TRILITH_OK);
    assert(put_text(client, "cas", "second", absent, &revision) == TRILITH_CONDITION_FAILED);
    assert(absent == TRILITH_REVISION_ABSENT);

    assert(trilith_delete(client, "cas", 3, NULL, &response) == TRILITH_OK);
    assert(response.revision == absent);
    trilith_response_clear(&response);
    assert(put_text(client, "cas", "third", revision, &revision) == TRILITH_CONDITION_FAILED);
    assert(revision == absent);

    const struct trilith_condition same = {
        .kind = TRILITH_IF_REVISION, KEY("cas"), .number = absent};
    const struct trilith_op get = {.kind = TRILITH_OP_GET, KEY("cas")};
    const struct trilith_transaction txn = {&same, 1, &get, 1, NULL, 0};
    assert(trilith_txn(client, &txn, NULL, &response) == TRILITH_OK);
    assert(trilith_txn_result(&response)->results[0].item.revision == absent);
    trilith_response_clear(&response);
}

/* Scans two keys in two pages, and returns whether the second shows a change after the first. */
static bool sees_later_change(struct trilith_client *client, struct trilith_scan_options options)
{
    options.prefix = "{a}/";
    options.prefix_bytes = 4;
    options.limit = 1;
    assert(put_text(client, "{a}/1", "old", 0, NULL) == TRILITH_OK);
    assert(put_text(client, "{a}/2", "old", 0, NULL) == TRILITH_OK);
    struct trilith_response first, second;
    assert(trilith_scan(client, &options, &first) == TRILITH_OK);
    /* A causal scan may begin before the puts above, so no earlier call may have used the value. */
    static char later[] = "later0";
    later[5]++;
    assert(put_text(client, "{a}/2", later, 0, NULL) == TRILITH_OK);

    options.after = trilith_scan_result(&first)->next;
    options.after_bytes = trilith_scan_result(&first)->next_bytes;
    assert(trilith_scan(client, &options, &second) == TRILITH_OK);
    bool is_new = strcmp(trilith_scan_result(&second)->items[0].value, later) == 0;
    trilith_response_clear(&first);
    trilith_response_clear(&second);
    return is_new;
}

/* `group` is the group of the tag {a}. */
static void check_pages(struct trilith_client *client, uint32_t group)
{
    assert(!sees_later_change(client, (struct trilith_scan_options){.group = group}));
    assert(!sees_later_change(client, (struct trilith_scan_options){.group = 0}));
    assert(!sees_later_change(client, (struct trilith_scan_options){.consistency = "causal"}));
    assert(sees_later_change(client, (struct trilith_scan_options){.independent_pages = true}));
}

int main(int argc, char **argv)
{
    assert(argc >= 2);
    struct trilith_client *client = trilith_client_create(argv[1], 30000);
    check_pages(client, argc > 2 ? 22 : 1);
    if (argc > 2) {
        trilith_client_destroy(client);
        return 0;
    }

    check_absent_revision(client);
    struct trilith_response response;
    assert(trilith_lease_grant(client, 1000, NULL, &response) == TRILITH_OK);
    uint64_t lease = response.lease;
    trilith_response_clear(&response);
    write_keys(client, lease);
    check_conditions(client);
    check_scans(client, lease);
    int64_t value = 0;
    assert(trilith_incr(client, "t/n", 3, -1, NULL, &response) == TRILITH_OK);
    assert(trilith_incr_result(&response, &value) && value == INT64_MIN);
    trilith_response_clear(&response);
    assert(trilith_incr(client, "t/n", 3, -1, NULL, &response) == TRILITH_ERROR);
    assert(!trilith_incr_result(&response, &value));
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    return 0;
}
