// Reads JSON from bytes, one token at a time.
//
// JSON.parse() would turn each key and value into a string, only for it to be encoded again, and would round 64-bit
// numbers. This reader is for pages and events, where that cost matters. It does not check what a string contains.

const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const COMMA = 0x2c;
const COLON = 0x3a;
const SPACE = 0x20;
const ZERO = 0x30;
const OPEN_ARRAY = 0x5b;
const CLOSE_ARRAY = 0x5d;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;
const EXACT_DIGITS_MAX = 15; // A number with so many digits is a safe integer.
const WINDOW_BYTES = 4096;
const BASE64_PART_BYTES = 32 * 1024; // Only a full garbage collection frees a much longer string.

/** The names and other strings that occur in every item, by their first byte. Reading them allocates nothing. */
const WORDS: string[][] = Array.from({ length: 256 }, () => []);
for (const word of "key value version encoding events revision utf-8 op put position content_type".split(" ")) {
  // The name of a property is interned, so that comparing it with a literal takes a single step.
  WORDS[word.charCodeAt(0)]!.push(...Object.keys({ [word]: true }));
}

/** The place of a string in the input, without its quotes. */
export interface Span {
  start: number;
  end: number;
  hasEscapes: boolean;
}

function decodeBase64(input: Buffer, start: number, end: number): Buffer {
  const output = Buffer.allocUnsafe(Math.ceil((end - start) / 4) * 3);
  let count = 0;
  for (; start < end; start += BASE64_PART_BYTES) {
    count += output.write(input.toString("latin1", start, Math.min(start + BASE64_PART_BYTES, end)), count, "base64");
  }
  return output.subarray(0, count);
}

export class Reader {
  readonly #input: Buffer;
  #offset = 0;
  /** True between the opening of an object or array and its first element. */
  #isAtFirst = false;
  /** The offset of the first backslash after the last search, or the input's length. */
  #backslash = -1;
  /** A copy of a part of the input. Results are views of such copies, so that none keeps a whole page in memory. */
  #window?: Buffer;
  #windowStart = 0;

  constructor(input: Buffer) {
    this.#input = input;
  }

  /** Begins an object, and returns the name of its first member, or undefined if it is empty. */
  firstName(): string | undefined {
    this.#open(OPEN_OBJECT);
    return this.nextName();
  }

  /** Returns the name of the next member, whose value the caller has to read, or undefined after the last member. */
  nextName(): string | undefined {
    if (!this.#hasElement(CLOSE_OBJECT)) return undefined;
    const name = this.string();
    this.#expect(COLON);
    return name;
  }

  array<T>(readElement: (reader: Reader) => T): T[] {
    const elements = [];
    this.#open(OPEN_ARRAY);
    while (this.#hasElement(CLOSE_ARRAY)) elements.push(readElement(this));
    return elements;
  }

  string(): string {
    return this.#word() ?? this.#text(this.span());
  }

  /** Skips a string, which `bytes` can decode once its encoding is known. */
  span(): Span {
    this.#expect(QUOTE);
    const input = this.#input;
    const start = this.#offset;
    let end = input.indexOf(QUOTE, start);
    if (this.#backslash < start) {
      const found = input.indexOf(BACKSLASH, start);
      this.#backslash = found < 0 ? input.length : found;
    }
    const hasEscapes = this.#backslash < end;
    if (hasEscapes) {
      for (end = this.#backslash; end < input.length && input[end] !== QUOTE; ) end += input[end] === BACKSLASH ? 2 : 1;
    }
    if (input[end] !== QUOTE) throw this.#unexpected();
    this.#offset = end + 1;
    return { start, end, hasEscapes };
  }

  bytes(span: Span, encoding?: string): Buffer {
    const { start, end, hasEscapes } = span;
    if (hasEscapes) return Buffer.from(this.#text(span), encoding === "base64" ? "base64" : "utf8");
    if (encoding === "base64") return decodeBase64(this.#input, start, end);
    if (!this.#window || start < this.#windowStart || end > this.#windowStart + this.#window.length) {
      this.#window = Buffer.from(this.#input.subarray(start, Math.max(end, start + WINDOW_BYTES)));
      this.#windowStart = start;
    }
    return this.#window.subarray(start - this.#windowStart, end - this.#windowStart);
  }

  /** Reads an integer that is not negative. */
  integer(): bigint {
    this.#peek();
    const input = this.#input;
    const start = this.#offset;
    let end = start;
    let number = 0;
    for (let digit; end < input.length && (digit = input[end]! - ZERO) >= 0 && digit <= 9; end++) {
      number = number * 10 + digit;
    }
    if (end === start) throw this.#unexpected();
    this.#offset = end;
    return BigInt(end - start <= EXACT_DIGITS_MAX ? number : input.toString("latin1", start, end));
  }

  /** Reads a value of any type, as JSON.parse() does. */
  value<T>(): T {
    const start = this.#offset;
    for (let depth = 0; ; ) {
      const byte = this.#peek();
      const isClosing = byte === CLOSE_ARRAY || byte === CLOSE_OBJECT;
      if (byte === undefined || (depth === 0 && (isClosing || byte === COMMA))) break;
      if (isClosing) depth--;
      else if (byte === OPEN_ARRAY || byte === OPEN_OBJECT) depth++;
      if (byte === QUOTE) this.span();
      else this.#offset++;
    }
    return JSON.parse(this.#input.toString("utf8", start, this.#offset));
  }

  /** Throws unless the whole input has been read. */
  end(): void {
    if (this.#peek() !== undefined) throw this.#unexpected();
  }

  /** Reads the next string if it is one of WORDS. */
  #word(): string | undefined {
    if (this.#peek() !== QUOTE) return undefined;
    const input = this.#input;
    const start = this.#offset + 1;
    for (const word of WORDS[input[start] ?? 0]!) {
      let count = 1;
      while (count < word.length && input[start + count] === word.charCodeAt(count)) count++;
      if (count < word.length || input[start + count] !== QUOTE) continue;
      this.#offset = start + count + 1;
      return word;
    }
    return undefined;
  }

  #text({ start, end, hasEscapes }: Span): string {
    const input = this.#input;
    return hasEscapes ? JSON.parse(input.toString("utf8", start - 1, end + 1)) : input.toString("utf8", start, end);
  }

  #open(bracket: number): void {
    this.#expect(bracket);
    this.#isAtFirst = true;
  }

  /** Moves to the next element, or else past the closing bracket. */
  #hasElement(bracket: number): boolean {
    const isAtFirst = this.#isAtFirst;
    this.#isAtFirst = false;
    if (this.#peek() === bracket) {
      this.#offset++;
      return false;
    }
    if (!isAtFirst) this.#expect(COMMA);
    return true;
  }

  /** Skips blanks, and returns the next byte. */
  #peek(): number | undefined {
    const input = this.#input;
    for (; this.#offset < input.length; this.#offset++) {
      const byte = input[this.#offset]!;
      if (byte > SPACE) return byte;
    }
    return undefined;
  }

  #expect(byte: number): void {
    if (this.#peek() !== byte) throw this.#unexpected();
    this.#offset++;
  }

  #unexpected(): SyntaxError {
    return new SyntaxError(`unexpected JSON at byte ${this.#offset}`);
  }
}
