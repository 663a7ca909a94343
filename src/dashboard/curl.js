/* curl.js - writes a request as a command for a POSIX shell. */

import {bytesOfRaw, isPlainText, textOf} from "./bytes.js";

const ARGUMENT_BYTES_MAX = 4096; // The system limits the arguments of curl, but not of printf.

const quoted = text => `'${text.replaceAll("'", "'\\''")}'`;

/* Returns a format for printf that has only printable ASCII. A shell cannot pass a zero byte in an
 * argument, and a terminal would act on control characters in a pasted command. */
function printfFormat(raw) {
    const octal = character => `\\${bytesOfRaw(character)[0].toString(8).padStart(3, "0")}`;
    return raw.replace(/^-|[^ -~]|[\\%]/g, character =>
        character === "\n" ? "\\n" : octal(character),
    );
}

/** Returns a raw string, which has no zero byte and no final newline, as one word of a command.
 * @type {(raw: string) => string} */
export function shellWord(raw) {
    if (/^[\w./:@,-]+$/.test(raw)) return raw;
    return isPlainText(raw) ? quoted(textOf(raw)) : `"$(printf ${quoted(printfFormat(raw))})"`;
}

/* `body` is a raw string. The command takes the token from the environment, so that it can be
 * shared. */
export function curlCommand({url, method, headers = {}, body, needsToken}) {
    const isPlain = body === undefined || (body.length <= ARGUMENT_BYTES_MAX && isPlainText(body));
    return [
        !isPlain && `printf ${quoted(printfFormat(body))} |`,
        "curl",
        method && `-X ${method}`,
        needsToken && '-H "Authorization: Bearer $TRILITH_TOKEN"',
        ...Object.entries(headers).map(([name, value]) => `-H ${quoted(`${name}: ${value}`)}`),
        body !== undefined && (isPlain ? `--data-raw ${quoted(textOf(body))}` : "--data-binary @-"),
        quoted(url),
    ]
        .filter(Boolean)
        .join(" ");
}
