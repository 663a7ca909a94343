/* operation.c - describes the operation of a log entry as JSON, for /v1/log. */

#include "admin.h"

#include "trilith/wire/conf_entry.h"
#include "trilith/wire/txn.h"

#define VALUE_SHOWN_BYTES 256u /* longer values are shown only by their length */

/* ---- commands ---- */

static void add_value(struct text *text, struct bytes value, struct bytes content_type)
{
    json_write_u64(text, "value_bytes", value.count);
    if (content_type.count > 0) {
        item_add_bytes(text, "content_type", "content_type_encoding", content_type);
    }
    if (value.count <= VALUE_SHOWN_BYTES) item_add_bytes(text, "value", "encoding", value);
}

static void add_condition(struct text *text, const struct command *command)
{
    switch (command->condition) {
    case CONDITION_NONE:
        return;
    case CONDITION_REVISION:
        json_write_u64(text, "if_match", command->condition_revision);
        return;
    case CONDITION_EXISTS:
        json_write_plain(text, "if_match", "*");
        return;
    case CONDITION_ABSENT:
        json_write_plain(text, "if_none_match", "*");
        return;
    }
}

/* ---- transactions ---- */

static void add_txn_condition(struct text *text, const struct txn_condition *condition)
{
    json_begin_object(text, NULL);
    item_add_key(text, condition->key);

    switch (condition->type) {
    case TXN_IF_REVISION:
        json_write_u64(text, "revision", condition->number);
        break;
    case TXN_IF_VERSION:
        json_write_u64(text, "version", condition->number);
        break;
    case TXN_IF_CREATE_REVISION:
        json_write_u64(text, "create_revision", condition->number);
        break;
    case TXN_IF_LEASE:
        json_write_u64_string(text, "lease", condition->number);
        break;
    case TXN_IF_VALUE:
        add_value(text, condition->value, bytes_make(NULL, 0));
        break;
    case TXN_IF_EXISTS:
        json_write_bool(text, "exists", condition->number != 0);
        break;
    }

    if (condition->is_range) item_add_bytes(text, "end", "end_encoding", condition->end);
    static const char *const signs[] = {
        [TXN_GREATER] = ">", [TXN_LESS] = "<", [TXN_NOT_EQUAL] = "!="};
    if (condition->comparison != TXN_EQUAL) {
        json_write_plain(text, "comparison", signs[condition->comparison]);
    }
    json_end_object(text);
}

static void add_range(struct text *text, struct bytes start, struct bytes end)
{
    item_add_bytes(text, "start", "start_encoding", start);
    item_add_bytes(text, "end", "end_encoding", end);
}

static void add_txn(struct text *text, const struct txn *txn);

static void add_txn_op(struct text *text, const struct txn_op *op)
{
    json_begin_object(text, NULL);
    json_write_plain(text, "op", command_row(op->type)->name);
    if (op->type == COMMAND_TXN) {
        add_txn(text, op->nested);
    } else if (op->type == COMMAND_DELETE_RANGE) {
        add_range(text, op->key, op->value);
    } else {
        item_add_key(text, op->key);
    }

    if (op->keeps_expiry) json_write_bool(text, "keeps_expiry", true);
    if (op->keeps_value) {
        json_write_bool(text, "keeps_value", true);
    } else if (command_has_flag(op->type, CMD_HAS_OPERAND)) {
        json_write_i64(text, "by", op->increment);
    } else if (command_has_flag(op->type, CMD_HAS_VALUE)) {
        add_value(text, op->value, op->content_type);
    }
    item_add_expiry(text, op->ttl_s, op->lease);
    json_end_object(text);
}

static void add_branch(struct text *text, const char *name, const struct txn *txn,
                       enum txn_branch branch)
{
    json_begin_array(text, name);
    for (uint32_t i = 0; i < txn->ops_count[branch]; i++) add_txn_op(text, &txn->ops[branch][i]);
    json_end_array(text);
}

static void add_txn(struct text *text, const struct txn *txn)
{
    json_begin_array(text, "if");
    for (uint32_t i = 0; i < txn->conditions_count; i++) {
        add_txn_condition(text, &txn->conditions[i]);
    }
    json_end_array(text);
    add_branch(text, "then", txn, TXN_THEN);
    add_branch(text, "else", txn, TXN_ELSE);
}

static void add_command_txn(struct text *text, const struct command *command)
{
    struct txn *txn = txn_of_command(command);
    add_txn(text, txn);
    txn_destroy(txn);
}

static void add_command(struct text *text, struct bytes payload)
{
    struct command command;
    if (command_decode(payload, &command) != TL_OK) {
        json_write_null(text, "operation"); /* a command type that this version does not know */
        return;
    }

    json_begin_object(text, "operation");
    json_write_plain(text, "op", command_row(command.type)->name);
    if (command.type == COMMAND_TXN) {
        add_command_txn(text, &command);
    } else if (command.type == COMMAND_MARK) {
        json_write_u64(text, "format_version", command.format_version);
    } else if (command.key.count == 0 && command_has_flag(command.type, CMD_HAS_VALUE)) {
        json_write_u64(text, "value_bytes", command.value.count);
    } else if (command.type == COMMAND_DELETE_RANGE || command.type == COMMAND_PURGE) {
        add_range(text, command.key, command.value);
    } else if (command.type == COMMAND_COMPACT) {
        json_write_u64(text, "revision", command.compact_revision);
    } else if (command.key.count > 0) {
        item_add_key(text, command.key);
        add_condition(text, &command);
        if (command_has_flag(command.type, CMD_HAS_OPERAND)) {
            json_write_i64(text, "by", command.increment);
        } else if (command_has_flag(command.type, CMD_HAS_VALUE)) {
            add_value(text, command.value, command.content_type);
        }
    }

    item_add_expiry(text, command.ttl_s, command.lease);
    /* The names of tokens and certificates are text. */
    if (command.author.count > 0) json_write_string(text, "author", command.author);
    if (command.is_timed) json_write_u64(text, "stamp_us", command.stamp_us);
    if (command.has_idempotency_key) {
        item_add_hash(text, "idempotency_key_hash", command.idempotency_key);
    }
    if (command.sequence != 0) json_write_u64(text, "sequence", command.sequence);
    json_end_object(text);
}

/* ---- the cluster ---- */

static void add_genesis(struct text *text, struct bytes payload)
{
    struct genesis genesis;
    if (genesis_decode(payload, &genesis) != TL_OK) {
        json_write_null(text, "operation");
        return;
    }
    char id[HASH_TEXT_BYTES];
    store_id_format(&genesis.cluster_id, id);
    json_begin_object(text, "operation");
    json_write_plain(text, "op", "genesis");
    json_write_plain(text, "cluster_id", id);
    json_begin_array(text, "members");
    for (uint32_t i = 0; i < genesis.members_count; i++) {
        /* Addresses are printable ASCII. */
        json_write_string(text, NULL, bytes_of(genesis.members[i].address));
    }
    json_end_array(text);
    json_end_object(text);
}

static void add_ids(struct text *text, const char *name, const raft_id *ids, uint32_t ids_count)
{
    json_begin_array(text, name);
    for (uint32_t i = 0; i < ids_count; i++) {
        char id[RAFT_ID_TEXT_BYTES];
        raft_id_format(ids[i], id);
        json_write_plain(text, NULL, id);
    }
    json_end_array(text);
}

/* Adds a Raft configuration. Members are shown by id, because removed members no longer have an
 * address. */
static void add_conf(struct text *text, struct bytes payload)
{
    struct raft_conf conf;
    if (conf_payload_decode(payload, &conf) != TL_OK) {
        json_write_null(text, "operation");
        return;
    }
    json_begin_object(text, "operation");
    json_write_plain(text, "op", "configuration");
    json_write_u64(text, "epoch", conf.epoch);
    add_ids(text, "voters", conf.voters, conf.voters_count);
    add_ids(text, "learners", conf.learners, conf.learners_count);
    add_ids(text, "outgoing", conf.outgoing, conf.outgoing_count);
    json_end_object(text);
}

void operation_add(struct text *text, const struct buf *entry)
{
    switch (entry_type_of(entry)) {
    case ENTRY_COMMAND:
        add_command(text, entry_payload(entry));
        return;
    case ENTRY_GENESIS:
        add_genesis(text, entry_payload(entry));
        return;
    case ENTRY_CONF:
        add_conf(text, entry_payload(entry));
        return;
    case ENTRY_NOOP:
        break;
    }
    json_write_null(text, "operation");
}
