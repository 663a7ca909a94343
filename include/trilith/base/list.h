/* list.h - doubly linked lists, whose links are in their items.
 *
 * Thread:     that of the list's owner.
 */

#ifndef TL_LIST_H
#define TL_LIST_H

#include "trilith/base/assert.h"

#define TL_LIST(list_struct, item_struct) \
    struct list_struct {                  \
        struct item_struct *first;        \
        struct item_struct *last;         \
    }

/* Defines <list_struct>_insert(), <list_struct>_push() and <list_struct>_remove() for a struct with
 * the fields `first` and `last`, whose items have `next` and `previous`. An item is inserted before
 * `next`, or at the end if `next` is NULL. */
#define TL_LIST_DEFINE(list_struct, item_struct)                                                \
    static inline void list_struct##_insert(struct list_struct *list, struct item_struct *next, \
                                            struct item_struct *item)                           \
    {                                                                                           \
        item->next = next;                                                                      \
        item->previous = next != NULL ? next->previous : list->last;                            \
        if (item->previous != NULL) {                                                           \
            item->previous->next = item;                                                        \
        } else {                                                                                \
            list->first = item;                                                                 \
        }                                                                                       \
        if (next != NULL) {                                                                     \
            next->previous = item;                                                              \
        } else {                                                                                \
            list->last = item;                                                                  \
        }                                                                                       \
    }                                                                                           \
                                                                                                \
    [[maybe_unused]] static void list_struct##_push(struct list_struct *list,                   \
                                                    struct item_struct *item)                   \
    {                                                                                           \
        list_struct##_insert(list, NULL, item);                                                 \
    }                                                                                           \
                                                                                                \
    static void list_struct##_remove(struct list_struct *list, struct item_struct *item)        \
    {                                                                                           \
        TL_ASSERT(item->previous != NULL || list->first == item);                               \
        TL_ASSERT(item->next != NULL || list->last == item);                                    \
        if (item->previous != NULL) {                                                           \
            item->previous->next = item->next;                                                  \
        } else {                                                                                \
            list->first = item->next;                                                           \
        }                                                                                       \
        if (item->next != NULL) {                                                               \
            item->next->previous = item->previous;                                              \
        } else {                                                                                \
            list->last = item->previous;                                                        \
        }                                                                                       \
        item->next = NULL;                                                                      \
        item->previous = NULL;                                                                  \
    }                                                                                           \
    struct list_struct

#endif
