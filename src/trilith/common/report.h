/* report.h - messages that name the running verb.
 *
 * Role:       Each message is one write, because several processes may share the streams.
 *             Control characters are masked. Newlines pass only in a final %s, which may be a
 *             list or advice, and in a message whose format has several lines.
 * Thread:     one.
 */

#ifndef TRILITH_REPORT_H
#define TRILITH_REPORT_H

struct tl_fault;

/* Sets the verb that the messages name; the text is borrowed. `is_json` reserves standard output
 * for JSON. */
void report_begin(const char *verb, bool is_json);
/* Makes the messages name the verb's action too. */
void report_add_action(const char *action);
const char *report_verb(void);
bool report_is_json(void);

/* Prints an error on standard error, and returns false. */
[[gnu::format(printf, 1, 2)]] bool report_error(const char *format, ...);
/* Prints an error like report_error(), and returns the exit code. */
[[gnu::format(printf, 2, 3)]] int report_exit(int code, const char *format, ...);
/* Prints the subject and the text of errno as an error, and returns false. */
bool report_errno(const char *subject);
/* Prints the file and the reason of a fault as an error, and returns false. */
bool report_fault(const struct tl_fault *fault);
[[gnu::format(printf, 1, 2)]] void report_warning(const char *format, ...);
/* Prints a remark that is no error, after what the verb has printed on standard output. */
[[gnu::format(printf, 1, 2)]] void report_note(const char *format, ...);
/* Does the same with advice for the user's next step, and does not name the verb. */
[[gnu::format(printf, 1, 2)]] void report_hint(const char *format, ...);
/* Prints a line at once: on standard output, or on standard error if the output is JSON. */
[[gnu::format(printf, 1, 2)]] void report_line(const char *format, ...);

#endif
