/* exchange.h - the simulator's autoscaling group.
 *
 * Role:       Exchanges the machines of a cluster, and checks that the cluster is unharmed.
 * Thread:     one.
 */

#ifndef TL_SIM_EXCHANGE_H
#define TL_SIM_EXCHANGE_H

#include "sim_internal.h"

void exchange_begin(struct sim *sim);
/* Continues the exchanges, and must be called regularly. Returns true when they are complete. */
bool exchange_continue(struct sim *sim);

#endif
