/* notify.h - tells a service manager, such as systemd, that the node has started or is stopping.
 *
 * Thread:     the main thread.
 */

#ifndef TL_TRILITHD_NOTIFY_H
#define TL_TRILITHD_NOTIFY_H

/* Sends a state of sd_notify(3), such as "READY=1", to the socket that NOTIFY_SOCKET names. It does
 * nothing without that variable. A failure is logged, and the node keeps running. */
void notify_manager(const char *state);

#endif
