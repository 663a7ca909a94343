/* bytes.js - converts keys and values, which are any bytes, and decides which of them are text.
 *
 * A "raw" string has one character from U+0000 to U+00FF for each byte. Raw strings compare in the
 * order of the database, and can be searched and sliced.
 */

/* These characters are invisible, look like a space or reorder the text, so they can disguise a
 * key or a value. */
const DECEPTIVE = /(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}]/gu;
/* Text has no control bytes but those for layout and for terminals. Numbers and UTF-16 do. */
const BINARY = /[\0-\x08\x0e-\x1a\x1c-\x1f]/;
/* A backslash that would be read as an escape, and the spaces that cannot be seen or counted. */
const FALSE_ESCAPE = /\\(?=x[0-9a-f]{2})/gi;
const NAME_SPACES = /^ +| {2,}| $/g;
const LINE_SPACES = /(?<! ) +(?=\t|$)/g;

export const hex = character => character.charCodeAt(0).toString(16).padStart(2, "0");

export const rawOfBytes = bytes => Array.from(bytes, byte => String.fromCharCode(byte)).join("");
export const bytesOfRaw = raw => Uint8Array.from(raw, character => character.charCodeAt(0));
export const rawOfText = text => rawOfBytes(new TextEncoder().encode(text));

/* JSON responses use base64 for bytes that are not UTF-8. */
export const rawOfJson = (text, encoding) => (encoding === "base64" ? atob(text) : rawOfText(text));
export const keyOf = item => rawOfJson(item.key, item.key_encoding);

/* Returns null if the bytes are not UTF-8. */
function decoded(raw) {
    try {
        return new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytesOfRaw(raw));
    } catch {
        return null;
    }
}

/* Returns the text of a value, or null if the value is binary. */
export const textOf = raw => (BINARY.test(raw) ? null : decoded(raw));

/* Returns whether the bytes are text without deceptive characters. */
export const isPlainText = raw => textOf(raw)?.search(DECEPTIVE) === -1;

const escape = raw => Array.from(raw, character => `\\x${hex(character)}`).join("");

/* Replaces the deceptive characters of a text by escapes such as \x0a, except those in `kept`. */
export const revealed = (text, kept = "") =>
    text.replace(DECEPTIVE, found => (kept.includes(found) ? found : escape(rawOfText(found))));

/* Text that is not normalized looks like text that is, so it is shown as bytes. */
function distinct(raw, spaces, kept) {
    const marked = raw.replace(FALSE_ESCAPE, escape).replace(spaces, escape);
    const text = decoded(marked);
    const isNormal = text !== null && text === text.normalize();
    return revealed(isNormal ? text : marked.replace(/[^\0-~]/g, escape), kept);
}

/* Returns the bytes as one line of text, with escapes, so that different bytes look different. */
export const printable = raw => distinct(raw, NAME_SPACES, "");

/** Returns a line of a text with escapes like those of printable(), but keeps its indentation.
 * @type {(text: string) => string} */
export const printableLine = text => distinct(rawOfText(text), LINE_SPACES, "\t");

/**
 * @typedef {object} Form The way in which a text field shows a value.
 * @property {"plain" | "escaped" | "binary"} kind A text with deceptive characters is "escaped".
 * @property {string} lineEnd The line end of the value, which a text field changes to "\n".
 */

/** Returns the form of a value, and its text in that form, which is empty for a binary value.
 * @type {(raw: string) => {form: Form, text: string}} */
export function fieldOf(raw) {
    const lineEnd = raw.includes("\r\n") && !/(?<!\r)\n/.test(raw) ? "\r\n" : "\n";
    const text = textOf(raw)?.replaceAll(lineEnd, "\n");
    if (text === undefined) return {form: {kind: "binary", lineEnd}, text: ""};
    if (revealed(text, "\t\n") === text) return {form: {kind: "plain", lineEnd}, text};
    const escaped = revealed(text.replace(FALSE_ESCAPE, escape), "\t\n");
    return {form: {kind: "escaped", lineEnd}, text: escaped};
}

/* Reverses fieldOf() for a value that is not binary. */
export function rawOfField(text, {kind, lineEnd}) {
    return (kind === "escaped" ? rawOfPrintable : rawOfText)(text.replaceAll("\n", lineEnd));
}

const characterOf = (_, digits) => String.fromCharCode(parseInt(digits, 16));

/* Reverses printable(), so that a field can name any key. */
export const rawOfPrintable = text => rawOfText(text).replace(/\\x([0-9a-f]{2})/gi, characterOf);

export const percentEncoded = raw => raw.replace(/[^\w.~-]/g, character => `%${hex(character)}`);
export const percentDecoded = text => rawOfText(text).replace(/%([0-9a-f]{2})/gi, characterOf);
