/* init_process.h - lets a verb run as the command of a container.
 *
 * Role:       The kernel drops every signal that process 1 does not handle, even one that it raises
 *             itself, and makes it the parent of all orphans. So no verb runs as that process.
 * Thread:     one.
 */

#ifndef TRILITH_INIT_PROCESS_H
#define TRILITH_INIT_PROCESS_H

/* Does nothing unless the caller is process 1. Otherwise returns in a child, while process 1
 * forwards signals to that child, and exits with its exit code, or with 128 plus its fatal signal.
 * Returns false with errno set if there can be no child. */
bool init_process_leave(void);

#endif
