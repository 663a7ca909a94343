/* Tests of the builder of transactions. */

#include <jansson.h>
#include <stdlib.h>

#include "tests/lib/unit.h"
#include "trilith/base/buf.h"
#include "trilith/client/client_txn.h"

static void add_put(struct client_txn *txn, const char *key, struct bytes value)
{
    const struct trilith_op op = {.kind = TRILITH_OP_PUT,
                                  .key = key,
                                  .key_bytes = strlen(key),
                                  .value = value.data,
                                  .value_bytes = value.count};
    client_txn_add_op(txn, CLIENT_TXN_THEN, &op);
}

Test(txn_builder, an_earlier_size_takes_back_the_later_elements)
{
    struct client_txn txn = {};
    add_put(&txn, "a", bytes_of("1"));
    const struct client_txn_size size = txn.size;
    add_put(&txn, "b", bytes_of("2"));
    txn.size = size;
    add_put(&txn, "c", bytes_of("\xff"));

    char *json = client_txn_finish(&txn);
    cr_assert_str_eq(json, "{\"if\":[],\"then\":[{\"key\":\"a\",\"op\":\"put\",\"value\":\"1\"},"
                           "{\"key\":\"c\",\"op\":\"put\",\"value\":\"/w==\","
                           "\"encoding\":\"base64\"}],\"else\":[]}");
    free(json);
}

Test(txn_builder, every_ascii_byte_arrives_unchanged_and_is_counted)
{
    for (uint8_t byte = 0; byte < 0x80; byte++) {
        struct client_txn txn = {};
        add_put(&txn, "k", bytes_make(&byte, 1));
        cr_assert_eq(txn.size.list_bytes[CLIENT_TXN_THEN],
                     strlen("{\"key\":\"k\",\"op\":\"put\",\"value\":\"\"}") +
                         client_txn_string_bytes(&byte, 1));

        char *json = client_txn_finish(&txn);
        json_t *root = json_loads(json, JSON_ALLOW_NUL, NULL);
        const char *value;
        size_t count;
        cr_assert_eq(json_unpack(root, "{s:[{s:s%}]}", "then", "value", &value, &count), 0);
        cr_assert(count == 1 && (uint8_t)value[0] == byte, "%s", json);
        json_decref(root);
        free(json);
    }
}

Test(txn_builder, control_characters_do_not_multiply_the_size)
{
    static const uint8_t zeros[3000];
    cr_assert_leq(client_txn_string_bytes(zeros, sizeof zeros), sizeof zeros / 3 * 4 + 100);
}

Test(txn_builder, an_invalid_element_fails_the_whole)
{
    struct client_txn txn = {};
    client_txn_add_op(&txn, CLIENT_TXN_ELSE, &(struct trilith_op){.key_bytes = 1});
    add_put(&txn, "a", bytes_of("1"));
    cr_assert_null(client_txn_finish(&txn));
}
