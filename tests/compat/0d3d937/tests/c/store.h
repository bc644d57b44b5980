/* A store for event logs in memory, which outlives the nodes that use it. */
#ifndef STORE_H
#define STORE_H

#include "test.h"

#define STORE_IS_FULL (BRUIT_E_APPLICATION - 1)

typedef struct store store;

store *store_new(void);
void store_free(store *s);
bruit_store store_table(store *s);
void store_fail(store *s, int fails); /* from now on, appending fails */
int store_freed_count(store *s);      /* how often bruit has called free_fn */

#endif
