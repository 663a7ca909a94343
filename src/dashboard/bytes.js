/* bytes.js - converts keys and values, which are any bytes.
 *
 * A "raw" string has one character from U+0000 to U+00FF for each byte. Raw strings compare in the
 * order of the database, and can be searched and sliced.
 */

/* These characters are invisible or reorder the text, so they can disguise a key. */
const DECEPTIVE = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;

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

/* Returns the bytes as one line of text, with escapes for those that cannot be shown. */
export function printable(raw) {
    const escape = part => Array.from(part, character => `\\x${hex(character)}`).join("");
    return (
        textOf(raw)?.replace(DECEPTIVE, character => escape(rawOfText(character))) ??
        raw.replace(/[^ -~]/g, escape)
    );
}

export const percentEncoded = raw => raw.replace(/[^\w.~-]/g, character => `%${hex(character)}`);
