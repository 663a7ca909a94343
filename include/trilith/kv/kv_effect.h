/* kv_effect.h - how much a command may write beyond its own size.
 *
 * Role:       An append or a touch writes a whole value again, and a rule of versions adds a copy.
 *             The node counts this *effect* against its free space until the command is applied.
 *             No result depends on it.
 * Thread:     the loop thread.
 */

#ifndef TL_KV_EFFECT_H
#define TL_KV_EFFECT_H

#include "trilith/kv/kv_state.h"

/* What is known about the state in which a command will be executed. */
struct kv_outlook {
    const struct version_rules *rules; /* NULL if any key may have a rule by then */
    /* The rows, between kv_table_begin() and kv_table_end(). With NULL, every value counts with the
     * largest size that the command allows. */
    struct kv_table *table;
    uint64_t pending_bytes; /* the size of the entries that may enlarge a value before */
};

/* Returns false if no command of this type has an effect, so that it need not be decoded. */
bool kv_may_have_effect(const struct kv_outlook *outlook, enum command_type type);
/* Returns the largest effect of a valid command. That of a PREPARE is the effect of its FINISH. */
uint64_t kv_effect_bytes(const struct kv_outlook *outlook, const struct command *command);

#endif
