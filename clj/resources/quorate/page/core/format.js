// Numbers, times and names as text.

export const none = '–';

const integers = new Intl.NumberFormat('en');
const rounded = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

/** @param {number | null} [n] */
export const count = n => typeof n === 'number' ? integers.format(n) : none;

/** @param {number} n @param {string} noun */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`;

/** @param {number | null | undefined} n @param {string} unit */
export const quantity = (n, unit) => typeof n === 'number' ? `${rounded.format(n)}${unit}` : none;

/** @param {number | null} [us] */
export const micros = us => quantity(typeof us === 'number' ? us / 1000 : us, ' ms');

/** @param {number} [bytes] */
export function size(bytes) {
  if (bytes === undefined) return none;
  const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  const scaled = bytes / 1024 ** power;
  const unit = ` ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
  // Three significant digits would turn 1,016 into 1,020.
  return scaled < 1000 ? quantity(scaled, unit) : count(Math.round(scaled)) + unit;
}

/** @param {number} [ms] */
export function duration(ms) {
  if (ms === undefined) return none;
  const seconds = Math.max(0, Math.round(ms / 1000));
  const parts = [seconds / 86400, seconds / 3600 % 24, seconds / 60 % 60, seconds % 60].map(Math.floor);
  const first = parts.findIndex(Boolean);
  if (first < 0) return '0 s';
  return parts.map((n, i) => n && `${n} ${['d', 'h', 'min', 's'][i]}`)
    .slice(first, first + 2).filter(Boolean).join(' ');
}

/** @param {Intl.DateTimeFormatOptions} options */
const clockFormat = options => new Intl.DateTimeFormat('en',
  { hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23', ...options });

const localClock = clockFormat({ timeZoneName: 'short' });

/** The local time of day, with its zone. @param {number | string} when */
export const clock = when => localClock.format(new Date(when));

/** Local time with its zone, and with the date unless it is today. @param {number | string} when */
export function time(when) {
  const date = new Date(when);
  const today = date.toDateString() === new Date().toDateString();
  return today ? clock(when) : `${date.toLocaleDateString()} ${clock(when)}`;
}

/** The date and time in a Java zone; undefined if the browser lacks it. @param {string} when @param {string} zone */
export function timeIn(when, zone) {
  const date = new Date(when);
  const timeZone = zone === 'Z' ? 'UTC' : zone.replace(/^(?:UTC?|GMT)(?=[+-])/, '');
  try {
    return `${date.toLocaleDateString(undefined, { timeZone })} ${clockFormat({ timeZone }).format(date)} ${zone}`;
  } catch (thrown) {
    if (thrown instanceof RangeError) return undefined;
    throw thrown;
  }
}

/** @param {string} text @param {number} length */
export const shorten = (text, length) => text.length > length ? `${text.slice(0, length)}…` : text;

/** Escapes what is invisible or would reorder its surroundings. @param {string} name */
export const visible = name => shorten(name, 300)
  .replace(/[\p{Cc}\p{Cf}]|^\s|\s$/gu, character => `\\u{${character.codePointAt(0)?.toString(16)}}`);

/** The server stops counting at 10,000. @param {number} n @param {{ capped?: boolean }} summary */
export const atLeast = (n, { capped }) => count(n) + (capped && n >= 10_000 ? '+' : '');
