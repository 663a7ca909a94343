/* past_values.c - see past_values.h.
 *
 * A value that its batch lacks is read alone. That request also finds out why a value is missing.
 */

#include "past_values.h"

#include <jansson.h>

#include "../common/report.h"
#include "../common/retry.h"
#include "indexes.h"
#include "trilith/base/strbuf.h"

constexpr uint32_t BATCH_KEYS_MIN = 8;
constexpr uint32_t BATCH_GROWTH = 4;
/* The limits of a request's body, without its last key, and of the values that it asks for. */
constexpr size_t BODY_BYTES = 36'000;
constexpr size_t VALUES_BYTES = 400'000;

static int compare_key(const void *wanted, const void *element)
{
    const struct past_key *key = element;
    return bytes_compare(*(const struct bytes *)wanted, bytes_make(key->key, key->key_bytes));
}

/* Returns the index of a key in the state, or the number of keys if the state lacks it. */
static uint32_t index_of(const struct past_state *state, struct bytes key)
{
    const struct past_key *found =
        bsearch(&key, state->keys, state->keys_count, sizeof *state->keys, compare_key);
    return found != NULL ? (uint32_t)(found - state->keys) : state->keys_count;
}

static bool is_in_batch(const struct past_values *values, uint32_t index)
{
    return index >= values->first && index - values->first < values->count;
}

/* Chooses the keys of a batch from values->first on, and writes the body of its request. */
static void plan_batch(struct past_values *values, struct strbuf *body)
{
    const struct past_state *state = values->state;
    const uint32_t wanted_count = TL_MAX(BATCH_GROWTH * values->used_count, BATCH_KEYS_MIN);
    const uint32_t count_max =
        TL_MIN(TL_MIN(wanted_count, PAST_VALUES_MAX), state->keys_count - values->first);
    size_t bytes = 0;
    values->count = 0;
    while (values->count < count_max && body->count < BODY_BYTES && bytes < VALUES_BYTES) {
        const struct past_key *key = &state->keys[values->first + values->count];
        values->items[values->count++] = NULL;
        if (key->choice.verdict != PAST_PRESENT) continue;

        [[gnu::cleanup(json_decrefp)]] json_t *item = json_object();
        cli_encode(item, "key", "key_encoding", key->key, key->key_bytes);
        cli_json_put_number(item, "revision", key->value_revision);
        strbuf_add(body, bytes_of(body->count == 0 ? "{\"items\":[" : ","));
        cli_json_add_compact(body, item);
        bytes += key->key_bytes + key->value_bytes;
    }
    strbuf_add(body, bytes_of("]}"));
}

/* Reads the batch that begins with the key at `first`. Returns an exit code. */
static int read_batch(struct past_values *values, uint32_t first)
{
    const struct cli *cli = values->state->cli;
    [[gnu::cleanup(strbuf_clear)]] struct strbuf body = {};
    trilith_response_clear(&values->batch);
    values->first = first;
    plan_batch(values, &body);
    values->used_count = 0;

    const struct retry retry = retry_begin(cli->timeout_ms);
    enum trilith_status status;
    do {
        status = trilith_request(cli->client, "POST", "/v1/versions", body.data, body.count,
                                 cli_json_headers, false, &values->batch);
    } while (retry_again(&retry, status, &values->batch));
    values->lacks_batches = values->batch.http_status == 405;
    if (values->lacks_batches) return TRILITH_OK;
    if (status != TRILITH_OK) return cli_report(&values->batch, status, report_verb());

    const struct trilith_page *page = trilith_scan_result(&values->batch);
    for (size_t i = 0; page != NULL && i < page->items_count; i++) {
        const struct trilith_item *item = &page->items[i];
        const uint32_t index = index_of(values->state, bytes_make(item->key, item->key_bytes));
        if (is_in_batch(values, index) && item->value != NULL &&
            item->revision == values->state->keys[index].value_revision) {
            values->items[index - values->first] = item;
        }
    }
    return TRILITH_OK;
}

static int read_single(struct past_values *values, const struct past_key *key,
                       struct trilith_item *out_item)
{
    const struct cli *cli = values->state->cli;
    struct trilith_response *response = &values->single;
    trilith_response_clear(response);
    const struct retry retry = retry_begin(cli->timeout_ms);
    enum trilith_status status;
    do {
        status = trilith_get_version(cli->client, key->key, key->key_bytes, key->choice.revision,
                                     response);
    } while (retry_again(&retry, status, response));

    *out_item = (struct trilith_item){.key = (const char *)key->key,
                                      .key_bytes = key->key_bytes,
                                      .value = (const char *)response->body,
                                      .value_bytes = response->body_bytes,
                                      .content_type = response->content_type};
    if (status == TRILITH_OK) return TRILITH_OK;
    /* A missing index means that the version is gone, and not that the key was absent. */
    return cli_report(response, status == TRILITH_NOT_FOUND ? TRILITH_ERROR : status,
                      key_text_of(bytes_make(key->key, key->key_bytes)).text);
}

int past_values_read(struct past_values *values, struct bytes key, struct trilith_item *out_item)
{
    const uint32_t index = index_of(values->state, key);
    TL_ASSERT(index < values->state->keys_count);
    if (!is_in_batch(values, index) && !values->lacks_batches) {
        const int code = read_batch(values, index);
        if (code != TRILITH_OK) return code;
    }

    const struct trilith_item *item =
        is_in_batch(values, index) ? values->items[index - values->first] : NULL;
    if (item == NULL) return read_single(values, &values->state->keys[index], out_item);
    values->used_count++;
    *out_item = *item;
    return TRILITH_OK;
}

void past_values_clear(struct past_values *values)
{
    trilith_response_clear(&values->batch);
    trilith_response_clear(&values->single);
}
