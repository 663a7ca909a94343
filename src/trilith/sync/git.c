/* git.c - see git.h. */

#include "git.h"

#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../archive/pipeline.h"
#include "../common/report.h"
#include "trilith/base/file.h"

constexpr uint64_t GIT_MS_MAX = 300'000;
constexpr size_t OUTPUT_BYTES_MAX = 1u << 30;

bool git_is_top(const char *folder)
{
    char path[PATH_MAX];
    return path_join(path, folder, GIT_NAME) && access(path, F_OK) == 0;
}

/* Writes the folder that contains a path, and returns the last part of the path. */
static const char *split_path(const char *path, char out_folder[PATH_MAX])
{
    const char *slash = strrchr(path, '/');
    TL_ASSERT(slash != NULL);
    (void)snprintf(out_folder, PATH_MAX, "%.*s", (int)TL_MAX(slash - path, 1), path);
    return slash + 1;
}

bool git_is_in_work_tree(const char *path)
{
    char folder[PATH_MAX];
    (void)snprintf(folder, sizeof folder, "%s", path);
    for (char *end = strchr(folder, '\0'); end != NULL; end = strrchr(folder, '/')) {
        *end = '\0';
        if (git_is_top(folder)) return true;
    }
    return false;
}

/* Runs Git in a folder, and returns its exit code. Git prints its own errors. */
static int run_git(const char *folder, const char *const *words, struct strbuf *out_output)
{
    /* A hook has these variables, which would lead to its own repository. */
    static const char *const variables[] = {"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"};
    for (size_t i = 0; i < TL_COUNT_OF(variables); i++) (void)unsetenv(variables[i]);

    struct stage stage = {.words = {"git", "--no-optional-locks", "-C", folder}};
    for (size_t i = 0; words[i] != NULL; i++) stage.words[4 + i] = words[i];
    struct pipeline pipeline = {};
    pipeline_prepare();
    pipeline_add(&pipeline, stage);
    return pipeline_run(&pipeline, &(struct supervisor){.stall_ms = GIT_MS_MAX}, "git", out_output,
                        OUTPUT_BYTES_MAX);
}

/* Returns the line at *offset of an output whose lines end with a NUL, or NULL at its end. */
static const char *next_line(const struct strbuf *output, size_t *offset)
{
    if (*offset >= output->count) return NULL;
    const char *line = (const char *)output->data + *offset;
    *offset += strlen(line) + 1;
    return line;
}

/* Adds a path that Git has printed, and takes ownership of the value. */
static void add_path(json_t *paths, const char *folder, const char *name, json_t *value)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf path = {};
    strbuf_printf(&path, "%s/%s", folder, strcmp(name, "./") != 0 ? name : "");
    size_t count = path.count - (path.data[path.count - 1] == '/');
    int rc = json_object_setn_new_nocheck(paths, (const char *)path.data, count, value);
    TL_ASSERT(rc == 0);
}

static bool list_ignored(const char *folder, json_t *ignored)
{
    static const char *const words[] = {
        "ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory", NULL};
    [[gnu::cleanup(strbuf_clear)]] struct strbuf output = {};
    if (run_git(folder, words, &output) != 0) return false;
    size_t offset = 0;
    for (const char *name; (name = next_line(&output, &offset)) != NULL;)
        add_path(ignored, folder, name, json_true());
    return true;
}

/* Returns why the checkout lacks a path, or NULL. The line begins with a status and a mode. */
static const char *explain_lack(const char *line, const char *path)
{
    struct stat status;
    if (line[0] == 'M') return "has a conflict that is not resolved";
    if (line[0] == 'S' && lstat(path, &status) != 0) return "is missing from the sparse checkout";
    if (strncmp(line + 1, " 160000 ", 8) != 0 || git_is_top(path)) return NULL;
    return "is a submodule that is not checked out; run `git submodule update --init --recursive`";
}

static bool list_lacking(const char *folder, json_t *lacking)
{
    [[gnu::cleanup(strbuf_clear)]] struct strbuf output = {};
    if (run_git(folder, (const char *[]){"ls-files", "-z", "-t", "--stage", NULL}, &output) != 0)
        return false;
    size_t offset = 0;
    for (const char *line; (line = next_line(&output, &offset)) != NULL;) {
        char path[PATH_MAX];
        const char *tab = strchr(line, '\t');
        const char *reason =
            tab != NULL && path_join(path, folder, tab + 1) ? explain_lack(line, path) : NULL;
        if (reason != NULL) add_path(lacking, folder, tab + 1, json_string(reason));
    }
    return true;
}

bool git_examine(const char *folder, json_t *ignored, json_t *lacking)
{
    int code = 1; /* check-ignore exits with 1 for a path that is not ignored. */
    if (!git_is_top(folder)) {
        char parent[PATH_MAX], name[NAME_MAX + 3];
        (void)snprintf(name, sizeof name, "./%s", split_path(folder, parent));
        code = run_git(parent, (const char *[]){"check-ignore", "-q", name, NULL}, NULL);
    }
    return code == 0 ||
           (code == 1 && list_ignored(folder, ignored) && list_lacking(folder, lacking)) ||
           report_error("git has failed in %s, so it is not known which files belong to the "
                        "commit; --no-git takes the files as they are",
                        folder);
}

void git_describe(const char *path, struct sync_origin *out_origin)
{
    static const char *const log[] = {"log",
                                      "-1",
                                      "-z",
                                      "--no-show-signature",
                                      "--encoding=UTF-8",
                                      "--format=%an%x00%ct%x00%h%x00%s",
                                      "--ignore-missing",
                                      "HEAD",
                                      "--",
                                      NULL};
    char parent[PATH_MAX];
    const bool is_top = git_is_top(path);
    const char *name = is_top ? "." : split_path(path, parent), *folder = is_top ? path : parent;
    const char *const status[] = {"--literal-pathspecs",
                                  "status",
                                  "--porcelain",
                                  "--untracked-files=normal",
                                  "--",
                                  name,
                                  NULL};

    [[gnu::cleanup(strbuf_clear)]] struct strbuf commit = {}, changes = {};
    if (run_git(folder, log, &commit) != 0 || run_git(folder, status, &changes) != 0) return;
    size_t offset = 0;
    const char *author = next_line(&commit, &offset);
    const char *time = next_line(&commit, &offset);
    const char *hash = next_line(&commit, &offset);
    const char *subject = next_line(&commit, &offset);
    if (subject == NULL) return;

    strbuf_add(&out_origin->author, bytes_of(author));
    strbuf_printf(&out_origin->message, "%s%s %s", hash, changes.count > 0 ? " (modified)" : "",
                  subject);
    out_origin->commit_s = strtoull(time, NULL, 10);
    if (changes.count > 0)
        report_warning("the source has files that are not committed; `git status` lists them");
}
