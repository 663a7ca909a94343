/* model_internal.h - what the files of the reference model share. */

#ifndef TL_SIM_MODEL_INTERNAL_H
#define TL_SIM_MODEL_INTERNAL_H

#include "model.h"

/* The state of a key before and after a command. */
struct change {
    const struct command *command;
    const struct model_version *old; /* the previous version; NULL if the key was absent */
    struct kv_result result;
    bool is_change;
    struct buf *value; /* the new value; NULL if the key is deleted */
    struct bytes content_type;
    bool is_expired;
    bool keeps_value; /* true if a put in a transaction leaves the value unchanged */
    bool keeps_expiry;
};

/* These functions compute the new value of a change, or set the status with which it fails. */
void model_append(struct change *change);
void model_list_append(struct change *change);
void model_increment(struct change *change);

/* Executes a command, regardless of its idempotency key. */
struct kv_result model_run(struct model *model, const struct command *command, raft_index index,
                           struct model_step *step);
/* Executes a command with an idempotency key, or returns its recorded result. */
struct kv_result model_run_keyed(struct model *model, const struct command *command,
                                 raft_index index, struct model_step *step);
/* Adds the idempotency record of a backup, unless its key has one. */
void model_load_record(struct model *model, struct bytes env_key, struct bytes value,
                       uint64_t time_us);
/* Executes a COMMAND_LOAD or COMMAND_SEAL. */
struct kv_result model_restore(struct model *model, const struct command *command,
                               uint64_t time_us);

/* Executes a COMMAND_LOCK or COMMAND_UNLOCK. */
struct kv_result model_run_lock(struct model *model, const struct command *command,
                                struct model_step *step);

/* Executes a COMMAND_MARK or COMMAND_COMPACT. */
struct kv_result model_run_mark(struct model *model, const struct command *command);
struct kv_result model_run_compact(struct model *model, const struct command *command);
/* Executes a COMMAND_READ_ONLY. */
struct kv_result model_run_read_only(struct model *model, const struct command *command);
/* Returns whether the group refuses the command as read-only, and then sets the result. */
bool model_is_refused(struct model *model, const struct command *command,
                      struct kv_result *out_result);

/* These functions run before and after every command. They advance the group's clock, and turn the
 * command's changes into lasting versions. */
void model_versions_begin(struct model *model, const struct command *command,
                          struct model_step *step);
void model_versions_end(struct model *model, const struct command *command,
                        const struct model_step *step);
/* Executes a COMMAND_RULE, COMMAND_SWEEP or COMMAND_PURGE. */
struct kv_result model_run_versions(struct model *model, const struct command *command);
/* Returns whether a COMMAND_DELETE_RANGE may exceed the limits of a step to delete its range. */
bool model_deletes_whole(struct model *model, const struct command *command);
/* Returns a version that exists as the row of this env key. The caller releases it. */
struct buf *model_encode_item(struct bytes env_key, const struct model_version *version);

/* These functions give a key or a lease its next state, without an event. */
void model_set_key(struct model *model, struct bytes key, const struct model_version *version);
void model_set_lease(struct model *model, struct model_lease lease);
/* Returns a copy with a final NUL that lasts as long as the model. */
const char *model_keep_text(struct model *model, struct bytes text);

#endif
