/* format.js - turns numbers, times and lists into text. A value that is unknown becomes a dash. */

const UNKNOWN = "–";
const NAMES_MAX = 4;
const SIZE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

const whole = new Intl.NumberFormat("en", {maximumFractionDigits: 0});
const short = new Intl.NumberFormat("en", {maximumSignificantDigits: 3});
const timeOfDay = new Intl.DateTimeFormat("en", {timeStyle: "medium", hourCycle: "h23"});
const date = new Intl.DateTimeFormat("en", {dateStyle: "medium"});
const conjunction = new Intl.ListFormat("en-GB");

const orUnknown = format => value =>
    value === null || value === undefined ? UNKNOWN : format(value);

export const count = orUnknown(whole.format);

export const size = orUnknown(bytes => {
    let unit = 0;
    for (; bytes >= 1000 && unit < SIZE_UNITS.length - 1; unit++) bytes /= 1024;
    return `${short.format(bytes)} ${SIZE_UNITS[unit]}`;
});

export const latency = orUnknown(us =>
    us < 1e6 ? `${short.format(us / 1e3)} ms` : `${short.format(us / 1e6)} s`,
);

export const duration = orUnknown(ms => {
    const seconds = Math.max(0, Math.round(ms / 1000));
    if (seconds < 120) return `${seconds} s`;
    if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
    if (seconds < 2 * 86400) return `${Math.floor(seconds / 3600)} h`;
    return `${Math.floor(seconds / 86400)} days`;
});

export const age = orUnknown(ms =>
    ms < 9950 ? `${(Math.max(0, ms) / 1000).toFixed(1)} s ago` : `${duration(ms)} ago`,
);

/* Returns only the time of day, for the ticks of an axis. Any other time is a moment(). */
export const clock = timeMs => timeOfDay.format(timeMs);

/* Returns the time of day in the browser's zone, and also the date unless that is today. */
export function moment(timeMs) {
    const day = date.format(timeMs);
    return day === date.format(Date.now()) ? clock(timeMs) : `${day}, ${clock(timeMs)}`;
}

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/* Returns "a, b and c". A long list ends with the number of the others. */
export function list(items) {
    const names = items.map(String);
    if (names.length <= NAMES_MAX + 1) return conjunction.format(names);
    return conjunction.format([...names.slice(0, NAMES_MAX), `${names.length - NAMES_MAX} others`]);
}

/* Returns the list followed by the verb in the form that agrees with it. */
export const subject = (items, one, many) => `${list(items)} ${items.length === 1 ? one : many}`;
