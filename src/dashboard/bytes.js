/* bytes.js - converts keys and values, which are any bytes.
 *
 * A "raw" string has one character from U+0000 to U+00FF for each byte. Raw strings compare in the
 * order of the database, and can be searched and sliced.
 */

/* These characters are invisible, look like a space or reorder the text, so they can disguise a
 * key. */
const DECEPTIVE = /(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}]/gu;
/* Spaces that cannot be seen or counted, and a backslash that would be read as an escape. */
const AMBIGUOUS = /^ +| {2,}| $|\\(?=x[0-9a-f]{2})/gi;

export const hex = character => character.charCodeAt(0).toString(16).padStart(2, "0");

export const rawOfBytes = bytes => Array.from(bytes, byte => String.fromCharCode(byte)).join("");
export const bytesOfRaw = raw => Uint8Array.from(raw, character => character.charCodeAt(0));
export const rawOfText = text => rawOfBytes(new TextEncoder().encode(text));

/* JSON responses use base64 for bytes that are not UTF-8. */
export const rawOfJson = (text, encoding) => (encoding === "base64" ? atob(text) : rawOfText(text));
export const keyOf = item => rawOfJson(item.key, item.key_encoding);

/* Returns null if the bytes are not UTF-8. */
export function textOf(raw) {
    try {
        return new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytesOfRaw(raw));
    } catch {
        return null;
    }
}

/* Returns whether the bytes are text without deceptive characters. */
export const isPlainText = raw => textOf(raw)?.search(DECEPTIVE) === -1;

/* Returns the bytes as one line of text, with escapes such as \x0a, so that different bytes look
 * different. Text that is not normalized looks like text that is, so it is shown as bytes. */
export function printable(raw) {
    const escape = part => Array.from(part, character => `\\x${hex(character)}`).join("");
    const marked = raw.replace(AMBIGUOUS, escape);
    const text = textOf(marked);
    return text !== null && text === text.normalize()
        ? text.replace(DECEPTIVE, character => escape(rawOfText(character)))
        : marked.replace(/[^ -~]/g, escape);
}

/* Returns a line of a text with escapes for deceptive characters. Indentation stays as it is. */
export const printableLine = text =>
    text.replace(DECEPTIVE, found => (found === "\t" ? found : printable(rawOfText(found))));

const characterOf = (_, digits) => String.fromCharCode(parseInt(digits, 16));

/* Reverses printable(), so that a field can name any key. */
export const rawOfPrintable = text => rawOfText(text).replace(/\\x([0-9a-f]{2})/gi, characterOf);

export const percentEncoded = raw => raw.replace(/[^\w.~-]/g, character => `%${hex(character)}`);
export const percentDecoded = text => rawOfText(text).replace(/%([0-9a-f]{2})/gi, characterOf);
