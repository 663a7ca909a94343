/* transfer.c - moves an amount between two accounts, and lists all accounts.
 *
 *     cc -o transfer transfer.c $(pkg-config --cflags --libs trilith)
 *     ./transfer FROM TO AMOUNT
 *
 * An account may be overdrawn by 100. All keys have the tag {bank}, so that a transfer needs
 * only one commit if the cluster has shards.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <trilith/client.h>

#define ACCOUNTS "{bank}/accounts/"
#define TRANSFERS "{bank}/transfers"
#define OVERDRAFT_MAX 100

static void fail(const char *message)
{
    (void)fprintf(stderr, "transfer: %s\n", message);
    exit(1);
}

/* Returns false if another client changed the account `from` after it was read. */
static bool try_transfer(struct trilith_client *client, const char *from, const char *to,
                         int64_t amount)
{
    struct trilith_response response;
    enum trilith_status status = trilith_get(client, from, strlen(from), NULL, &response);
    if (status != TRILITH_OK && status != TRILITH_NOT_FOUND) fail(response.message);
    int64_t balance = status == TRILITH_OK ? strtoll((const char *)response.body, NULL, 10) : 0;
    const struct trilith_condition unchanged = {.kind = TRILITH_IF_REVISION,
                                                .key = from,
                                                .key_bytes = strlen(from),
                                                .number = response.revision};
    trilith_response_clear(&response);
    if (balance < amount - OVERDRAFT_MAX) fail("the balance is too low");

    const struct trilith_op ops[] = {
        {.kind = TRILITH_OP_INCR, .key = from, .key_bytes = strlen(from), .by = -amount},
        {.kind = TRILITH_OP_INCR, .key = to, .key_bytes = strlen(to), .by = amount},
        {.kind = TRILITH_OP_INCR, .key = TRANSFERS, .key_bytes = strlen(TRANSFERS), .by = 1},
    };
    const struct trilith_transaction txn = {
        .conditions = &unchanged, .conditions_count = 1, .then_ops = ops, .then_ops_count = 3};
    /* The library retries with the same idempotency key, so the money never moves twice. After
     * TRILITH_UNKNOWN it may have moved once. */
    status = trilith_txn(client, &txn, NULL, &response);
    if (status != TRILITH_OK && status != TRILITH_CONDITION_FAILED) fail(response.message);
    const struct trilith_txn_result *result = trilith_txn_result(&response);
    if (status == TRILITH_OK && result != NULL && result->results_count == 3) {
        printf("transfer %" PRId64 "\n", result->results[2].number);
    }
    trilith_response_clear(&response);
    return status == TRILITH_OK;
}

static void list_accounts(struct trilith_client *client)
{
    struct trilith_scan_options options = {.prefix = ACCOUNTS, .prefix_bytes = strlen(ACCOUNTS)};
    struct trilith_response previous = {0};
    do {
        struct trilith_response response;
        if (trilith_scan(client, &options, &response) != TRILITH_OK) fail(response.message);
        const struct trilith_page *page = trilith_scan_result(&response);
        if (page == NULL) fail("the response is not a page");
        for (size_t i = 0; i < page->items_count; i++) {
            const struct trilith_item *item = &page->items[i];
            if (item->key_bytes < strlen(ACCOUNTS) || item->value == NULL) fail("invalid account");
            printf("%s %s\n", item->key + strlen(ACCOUNTS), item->value);
        }
        /* `next` belongs to this response, which is therefore kept for the next request. */
        options.after = page->next;
        options.after_bytes = page->next_bytes;
        trilith_response_clear(&previous);
        previous = response;
    } while (options.after != NULL);
    trilith_response_clear(&previous);
}

static struct trilith_client *create_client(void)
{
    const char *endpoints = getenv("TRILITH_ENDPOINTS");
    struct trilith_client *client =
        trilith_client_create(endpoints != NULL ? endpoints : "127.0.0.1:8080", 10000);
    if (client == NULL) fail("TRILITH_ENDPOINTS must be HOST:PORT,HOST:PORT");
    struct trilith_credentials_options options = {0};
    if (trilith_credentials_complete(&options)) {
        char message[TRILITH_MESSAGE_BYTES];
        struct trilith_credentials *credentials = trilith_credentials_create(&options, message);
        if (credentials == NULL) fail(message);
        if (!trilith_client_set_credentials(client, credentials)) fail("out of memory");
        trilith_credentials_destroy(credentials);
    }
    return client;
}

int main(int argc, char **argv)
{
    char *end = NULL;
    int64_t amount = argc == 4 ? strtoll(argv[3], &end, 10) : 0;
    if (amount <= 0 || *end != '\0' || strlen(argv[1]) > 100 || strlen(argv[2]) > 100) {
        fail("usage: transfer FROM TO AMOUNT, with names of at most 100 bytes");
    }
    char from[128];
    char to[128];
    (void)snprintf(from, sizeof from, ACCOUNTS "%s", argv[1]);
    (void)snprintf(to, sizeof to, ACCOUNTS "%s", argv[2]);

    struct trilith_client *client = create_client();
    while (!try_transfer(client, from, to, amount)) continue;
    list_accounts(client);
    trilith_client_destroy(client);
    return 0;
}
