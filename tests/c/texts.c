/* Texts that members edit together. */
#include "test.h"

#include <stdint.h>

#define T BRUIT_TEXT

static bruit_data *opened(bruit_node *node) {
    bruit_data *data = NULL;
    OK(bruit_data_open(node, BRUIT_DATA_TEXT, "notes", NULL, &data));
    return data;
}

static int is(const bruit_data *notes, const char *expected) {
    const bruit_entry *text = NULL;
    OK(bruit_text_read(notes, 0, SIZE_MAX, &text));
    EQ(text->len, strlen(text->value));
    int same = strcmp(text->value, expected) == 0;
    bruit_entry_unref(text);
    return same;
}

/* A program's own copy, which follows the edits. One byte a character. */
typedef struct copy {
    pthread_mutex_t lock;
    char text[256];
    int ready, gaps, freed;
    uint64_t position;
} copy;

static void on_edit(const bruit_edit *edit, void *user) {
    copy *to = user;
    pthread_mutex_lock(&to->lock);
    CHECK(edit->size >= sizeof *edit);
    EQ(strlen(edit->inserted), edit->len);
    if (edit->kind == BRUIT_ENTRY_PUT) {
        size_t len = strlen(to->text);
        CHECK(edit->at + edit->deleted <= len && len + edit->len < sizeof to->text);
        char *at = to->text + edit->at;
        memmove(at + edit->len, at + edit->deleted, len + 1 - edit->at - edit->deleted);
        memcpy(at, edit->inserted, edit->len);
    } else if (edit->kind == BRUIT_ENTRY_GAP) {
        to->text[0] = '\0';
        to->gaps++;
    } else {
        EQ(edit->kind, BRUIT_ENTRY_READY);
        to->ready++;
    }
    to->position = edit->position;
    pthread_mutex_unlock(&to->lock);
}

static void freed(void *user) {
    copy *of = user;
    pthread_mutex_lock(&of->lock);
    of->freed = 1;
    pthread_mutex_unlock(&of->lock);
}

static int follows(copy *of, const char *expected) {
    pthread_mutex_lock(&of->lock);
    int same = strcmp(of->text, expected) == 0 && of->ready;
    pthread_mutex_unlock(&of->lock);
    return same;
}

static int is_freed(copy *of) {
    pthread_mutex_lock(&of->lock);
    int is_freed = of->freed;
    pthread_mutex_unlock(&of->lock);
    return is_freed;
}

void test_shared_texts(void) {
    bruit_node *a = test_started("a", "thread"), *b = test_started("b", "thread");
    test_join(b, a);
    EVENTUALLY(test_known(a, NULL) == 2 && test_known(b, NULL) == 2);
    bruit_data *one = opened(a), *two = opened(b);
    const bruit_entry *part = NULL;
    bruit_anchor anchor, unknown = {7, 7, 7};
    size_t count = 0, at = 0;

    /* Positions count characters, not bytes. */
    OK(bruit_text_insert(one, 0, "f\xc3\xbcnf", T));
    OK(bruit_text_insert(one, 4, "!?", 1));
    OK(bruit_text_len(one, &count));
    EQ(count, 5);
    OK(bruit_text_read(one, 1, 2, &part));
    STREQ(part->value, "\xc3\xbcn");
    EQ(part->len, 3);
    bruit_entry_unref(part);
    OK(bruit_data_wait(one, 0, 1, PATIENCE_MS));
    CHECK(is(two, "f\xc3\xbcnf!"));

    /* What is wrong changes nothing. */
    EQ(bruit_text_insert(one, 6, "x", T), BRUIT_E_INVALID);
    EQ(bruit_text_insert(one, 0, "\xc3", T), BRUIT_E_INVALID);
    EQ(bruit_text_delete(one, 4, 2), BRUIT_E_INVALID);
    EQ(bruit_text_delete(one, 4, SIZE_MAX), BRUIT_E_INVALID);
    EQ(bruit_text_anchor(one, 6, &anchor), BRUIT_E_INVALID);
    EQ(bruit_text_position(one, &unknown, &at), BRUIT_E_NOT_FOUND);
    EQ(bruit_data_put(one, "key", T, "value", T), BRUIT_E_UNSUPPORTED);
    EQ(bruit_data_get(one, "key", T, &part), BRUIT_E_UNSUPPORTED);
    EQ(bruit_data_delete(one, "key", T), BRUIT_E_UNSUPPORTED);
    CHECK(is(one, "f\xc3\xbcnf!"));
    bruit_data *map = NULL;
    OK(bruit_data_open(a, BRUIT_DATA_MAP, "a map", NULL, &map));
    EQ(bruit_text_insert(map, 0, "x", T), BRUIT_E_UNSUPPORTED);
    OK(bruit_data_close(map));

    /* A place is found again, also by another member. */
    OK(bruit_text_anchor(one, 4, &anchor));
    OK(bruit_text_delete(two, 0, 4));
    OK(bruit_text_insert(two, 0, "No. 5", T));
    OK(bruit_text_position(two, &anchor, &at));
    CHECK(at == 5 || at == 0);
    EVENTUALLY(is(one, "No. 5!"));

    /* An edit at an anchor moves the cursor, and deletes a character only once. */
    OK(bruit_text_anchor(two, 5, &anchor));
    OK(bruit_text_insert_at(two, &anchor, "67", T));
    CHECK(is(two, "No. 567!"));
    OK(bruit_text_delete_at(two, &anchor, 2));
    OK(bruit_text_delete_at(two, &anchor, 1));
    EQ(bruit_text_delete_at(two, &anchor, 2), BRUIT_E_CHANGED);
    OK(bruit_data_wait(two, 0, 1, PATIENCE_MS));
    CHECK(is(one, "No. 5!"));

    /* A copy that follows the edits is the same text. */
    static copy first = {PTHREAD_MUTEX_INITIALIZER, "", 0, 0, 0, 0}, later = {PTHREAD_MUTEX_INITIALIZER, "", 0, 0, 0, 0};
    uint64_t subscription = 0;
    OK(bruit_text_on_edit(two, 0, on_edit, &first, freed, &subscription));
    EVENTUALLY(follows(&first, "No. 5!"));
    OK(bruit_text_insert(one, 5, "6", T));
    OK(bruit_text_delete(two, 0, 4));
    EVENTUALLY(follows(&first, "56!"));
    OK(bruit_node_unsubscribe(b, subscription));
    CHECK(is_freed(&first));
    OK(bruit_text_insert(one, 0, "4", T));
    EVENTUALLY(is(two, "456!"));
    strcpy(later.text, first.text);
    OK(bruit_text_on_edit(two, first.position, on_edit, &later, freed, NULL));
    EVENTUALLY(follows(&later, "456!"));
    EQ(first.gaps + later.gaps, 0);
    OK(bruit_data_close(two));
    CHECK(is_freed(&later));
    OK(bruit_data_close(one));
    OK(bruit_node_free(b));
    OK(bruit_node_free(a));
}
