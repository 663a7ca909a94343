/* contention.h - clients that contend for one key during a whole run (the profile `contention`). */

#ifndef TL_SIM_CONTENTION_H
#define TL_SIM_CONTENTION_H

#include "sim_internal.h"

/* Chooses the client's next operation. Returns a new transaction, whose keys are stored in `keys`,
 * or sets the client's scan and returns NULL. */
struct txn *contention_draw(struct sim *sim, struct client *client,
                            uint8_t keys[SIM_KEYS_MAX][KEY_BYTES_MAX]);
/* Checks the progress of the clients, before their load ends. */
void contention_check(struct sim *sim);

#endif
