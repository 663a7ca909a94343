/* list.h - lists of requests, which are linked through the requests themselves. */

#ifndef TL_NODE_HOST_LIST_H
#define TL_NODE_HOST_LIST_H

#include "trilith/base/assert.h"

/* Defines list_push() and list_remove() for a list with the fields `first` and `last`, whose items
 * have `next` and `previous`. */
#define REQUEST_LIST_DEFINE(list_struct, item_struct)                                  \
    static void list_push(struct list_struct *list, struct item_struct *item)          \
    {                                                                                  \
        item->next = NULL;                                                             \
        item->previous = list->last;                                                   \
        if (list->last != NULL) {                                                      \
            list->last->next = item;                                                   \
        } else {                                                                       \
            list->first = item;                                                        \
        }                                                                              \
        list->last = item;                                                             \
    }                                                                                  \
                                                                                       \
    static void list_remove(struct list_struct *list, struct item_struct *item)        \
    {                                                                                  \
        TL_ASSERT(item->previous != NULL || list->first == item);                      \
        TL_ASSERT(item->next != NULL || list->last == item);                           \
        *(item->previous != NULL ? &item->previous->next : &list->first) = item->next; \
        *(item->next != NULL ? &item->next->previous : &list->last) = item->previous;  \
        item->next = NULL;                                                             \
        item->previous = NULL;                                                         \
    }                                                                                  \
    _Static_assert(sizeof(struct list_struct) == 2 * sizeof(void *), "first and last")

#endif
