/* shell_editor.c - reads lines from a terminal with libedit, which provides history and completion.
 * Ctrl-C discards the current line instead of ending the shell. */

#include <histedit.h>
#include <langinfo.h>
#include <limits.h>
#include <locale.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "shell.h"

#include "trilith/base/alloc.h"
#include "trilith/security/static_program.h"

#define HISTORY_LINES_MAX 1000
#define HISTORY_LINE_BYTES_MAX 4096 /* longer lines are not saved */

struct shell_editor {
    struct shell *shell;
    EditLine *edit;
    History *history;
    struct strbuf history_path; /* empty if the history is not saved */
    bool is_aborted;            /* true if Ctrl-C has discarded the current line */
};

static char *prompt(EditLine *edit)
{
    (void)edit;
    static char text[] = "trilith> ";
    return text;
}

static struct shell_editor *editor_of(EditLine *edit)
{
    void *editor = NULL;
    (void)el_get(edit, EL_CLIENTDATA, &editor);
    return editor;
}

static unsigned char on_abort(EditLine *edit, int key)
{
    (void)key;
    editor_of(edit)->is_aborted = true;
    return CC_NEWLINE;
}

/* ---- completion ---- */

static size_t common_count(const struct shell_candidates *candidates)
{
    const struct strbuf *first = &candidates->texts[0];
    size_t common = first->count;
    for (uint32_t i = 1; i < candidates->count; i++) {
        const struct strbuf *text = &candidates->texts[i];
        size_t count = 0;
        while (count < common && count < text->count && text->data[count] == first->data[count]) {
            count++;
        }
        common = count;
    }
    /* Do not end in the middle of a UTF-8 character or of an escape sequence. */
    while (common > 0 && common < first->count && (first->data[common] & 0xc0) == 0x80) common--;
    while (common > 0 && first->data[common - 1] == '\\') common--;
    return common;
}

static void replace_word(EditLine *edit, struct bytes word, struct bytes text, bool is_whole)
{
    int characters_count = 0;
    for (size_t i = 0; i < word.count; i++) characters_count += (word.data[i] & 0xc0) != 0x80;
    struct strbuf inserted = {};
    strbuf_add(&inserted, text);
    if (is_whole) strbuf_add_byte(&inserted, ' ');
    el_deletestr(edit, characters_count);
    (void)el_insertstr(edit, (const char *)inserted.data); /* a failure leaves the line unchanged */
    strbuf_clear(&inserted);
}

static unsigned char on_complete(EditLine *edit, int key)
{
    (void)key;
    const LineInfo *info = el_line(edit);
    struct strbuf line = {};
    strbuf_add(&line, bytes_make(info->buffer, (size_t)(info->cursor - info->buffer)));
    struct shell_candidates candidates;
    shell_complete(editor_of(edit)->shell, strbuf_bytes(&line), &candidates);

    struct bytes word = bytes_make(line.data + candidates.word_at, line.count - candidates.word_at);
    size_t common = candidates.count > 0 ? common_count(&candidates) : 0;
    unsigned char result = CC_ERROR;
    if (candidates.count == 1 || common > word.count) {
        replace_word(edit, word, bytes_make(candidates.texts[0].data, common),
                     candidates.count == 1);
        result = CC_REFRESH;
    } else if (candidates.count > 1) {
        (void)printf("\n");
        for (uint32_t i = 0; i < candidates.count; i++) {
            (void)printf("%s\n", (const char *)candidates.texts[i].data);
        }
        (void)fflush(stdout);
        result = CC_REDISPLAY;
    }

    shell_candidates_clear(&candidates);
    strbuf_clear(&line);
    return result;
}

/* ---- history ---- */

/* Finds the history file: TRILITH_SHELL_HISTORY, or else ~/.trilith_history. An empty path means
 * that no history is saved. */
static void find_history(struct strbuf *out_path)
{
    const char *path = getenv("TRILITH_SHELL_HISTORY");
    const char *home = getenv("HOME");
    if (path != NULL) {
        strbuf_add(out_path, bytes_of(path));
    } else if (home != NULL && home[0] != '\0') {
        strbuf_add(out_path, bytes_of(home));
        strbuf_add(out_path, bytes_of("/.trilith_history"));
    }
}

static void load_history(struct shell_editor *editor)
{
    HistEvent event;
    (void)history(editor->history, &event, H_SETSIZE, HISTORY_LINES_MAX);
    (void)history(editor->history, &event, H_SETUNIQUE, 1);
    find_history(&editor->history_path);
    if (editor->history_path.count > 0) { /* the file need not exist */
        (void)history(editor->history, &event, H_LOAD, (const char *)editor->history_path.data);
    }
}

/* Adds a line to the history and saves the file at once, because the shell may be killed when its
 * terminal closes. */
static void keep_line(struct shell_editor *editor, const char *line, size_t count)
{
    HistEvent event;
    if (line[strspn(line, " \t\r\n")] == '\0' || count > HISTORY_LINE_BYTES_MAX) return;
    (void)history(editor->history, &event, H_ENTER, line);
    if (editor->history_path.count > 0 &&
        history(editor->history, &event, H_SAVE, (const char *)editor->history_path.data) < 0) {
        (void)fprintf(stderr, "trilith: the history cannot be written to %s\n",
                      (const char *)editor->history_path.data);
        strbuf_cut(&editor->history_path, 0);
    }
}

/* ---- lines ---- */

bool shell_editor_read(struct shell_editor *editor)
{
    struct strbuf *line = &editor->shell->line;
    int count = 0;
    strbuf_cut(line, 0);
    strbuf_add(line, bytes_of(""));
    editor->is_aborted = false;
    /* Enter raw mode before the prompt appears, so that the kernel's line editing cannot consume a
     * key that is pressed right away. */
    (void)el_set(editor->edit, EL_PREP_TERM, 1);
    const char *typed = el_gets(editor->edit, &count);
    if (editor->is_aborted) {
        (void)printf("\n");
        return true;
    }
    if (typed == NULL || count <= 0) {
        (void)printf("\n");
        return false;
    }
    keep_line(editor, typed, (size_t)count);
    strbuf_add(line, bytes_make(typed, strcspn(typed, "\n")));
    return true;
}

static void set_keys(EditLine *edit)
{
    (void)el_set(edit, EL_EDITOR, "emacs");
    (void)el_set(edit, EL_ADDFN, "trilith-complete", "complete a verb or key", on_complete);
    (void)el_set(edit, EL_BIND, "^I", "trilith-complete", NULL);
    (void)el_set(edit, EL_BIND, "^R", "em-inc-search-prev", NULL);
    /* While a line is edited Ctrl-C is a key, not a signal. */
    (void)el_set(edit, EL_ADDFN, "trilith-abort", "discard the line", on_abort);
    (void)el_set(edit, EL_SETTY, "-d", "-isig", NULL);
    (void)el_set(edit, EL_BIND, "^C", "trilith-abort", NULL);
}

/* Selects C.UTF-8, and returns whether it exists. A host may have no locales at all, so the archive
 * of the static programs brings this one. */
static bool select_own_locale(void)
{
    char path[PATH_MAX];
    if (!cli_find_beside_program("../share/trilith/locale", path))
        return setlocale(LC_CTYPE, "C.UTF-8") != NULL;

    /* The commands that the shell starts must get the user's variable. */
    const char *users_path = getenv("LOCPATH"); /* glibc never frees a replaced value */
    (void)setenv("LOCPATH", path, 1);
    bool is_selected = setlocale(LC_CTYPE, "C.UTF-8") != NULL;
    (void)(users_path != NULL ? setenv("LOCPATH", users_path, 1) : unsetenv("LOCPATH"));
    return is_selected;
}

/* Selects a locale with UTF-8, without which libedit discards all characters outside ASCII. A
 * static program avoids the user's locale, which may need a shared module for its character set. */
static void select_locale(void)
{
    if (!IS_STATIC_PROGRAM && setlocale(LC_CTYPE, "") != NULL &&
        strcmp(nl_langinfo(CODESET), "UTF-8") == 0)
        return;
    if (select_own_locale()) return;
    (void)fputs("trilith: the locale C.UTF-8 is missing, so the shell discards typed characters "
                "outside ASCII; write them as escapes, such as \\u00e9\n",
                stderr);
}

struct shell_editor *shell_editor_create(struct shell *shell)
{
    if (isatty(STDIN_FILENO) == 0 || isatty(STDOUT_FILENO) == 0) return NULL;
    select_locale();
    struct shell_editor *editor = xcalloc(1, sizeof *editor);
    editor->shell = shell;
    editor->history = history_init();
    editor->edit = el_init("trilith", stdin, stdout, stderr);
    if (editor->history == NULL || editor->edit == NULL) {
        shell_editor_destroy(editor);
        return NULL;
    }
    load_history(editor);
    (void)el_set(editor->edit, EL_CLIENTDATA, editor);
    (void)el_set(editor->edit, EL_PROMPT, prompt);
    (void)el_set(editor->edit, EL_HIST, history, editor->history);
    set_keys(editor->edit);
    (void)printf("help lists the verbs, Tab completes, Ctrl-D ends.\n");
    return editor;
}

void shell_editor_destroy(struct shell_editor *editor)
{
    if (editor == NULL) return;
    if (editor->edit != NULL) el_end(editor->edit);
    if (editor->history != NULL) history_end(editor->history);
    strbuf_clear(&editor->history_path);
    free(editor);
}
