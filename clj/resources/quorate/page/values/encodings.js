// Converts between stored values and the text in an editor, without loss.

/** @param {Uint8Array} bytes @returns {Payload} */
export function fromBytes(bytes) {
  try {
    return { value: new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes) };
  } catch {
    return { base64: toBase64(bytes) };
  }
}

/** @param {string} text */
function isBase64(text) {
  try {
    atob(text);
    return true;
  } catch {
    return false;
  }
}

/** @param {Payload} payload */
export function toBytes({ value, edn, base64 }) {
  if (base64 === undefined) return new TextEncoder().encode(value ?? edn);
  if (!isBase64(base64)) throw new Error('The value is not valid base64; correct it or choose another format.');
  return Uint8Array.from(atob(base64), character => character.charCodeAt(0));
}

/** @param {Uint8Array} bytes */
const toBase64 = bytes => btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join(''));

/** @type {Record<string, { label: string, payload: (text: string) => Payload }>} */
export const encodings = {
  text: { label: 'Text or JSON', payload: value => ({ value }) },
  crlf: { label: 'Text with CRLF', payload: text => ({ value: text.replaceAll('\n', '\r\n') }) },
  base64: { label: 'Binary, as base64', payload: base64 => ({ base64: toBase64(toBytes({ base64 })) }) },
  edn: { label: 'EDN', payload: edn => ({ edn }) },
};

/**
 * The text that stands for the same bytes in the encoding `to`; undefined if there is none. EDN is stored as a value
 * of another type, so it converts to nothing else.
 * @param {string} text @param {string} from @param {string} to
 */
export function convert(text, from, to) {
  if (from === to || !text) return text;
  if (from === 'edn' || to === 'edn' || (from === 'base64' && !isBase64(text))) return undefined;
  const bytes = toBytes(encodings[from].payload(text));
  if (to === 'base64') return toBase64(bytes);
  const { value } = fromBytes(bytes);
  const shown = value?.replaceAll('\r\n', '\n');
  if (shown === undefined || shown.includes('\r') || shown.includes('\0')) return undefined;
  return encodings[to].payload(shown).value === value ? shown : undefined;
}

/** Chooses an encoding that survives a text area, which turns every line ending into LF. @param {Payload} payload */
export function editable(payload) {
  const { value, edn } = payload;
  // The server leaves carriage returns in strings unescaped.
  if (edn !== undefined) return { encoding: 'edn', text: edn.replaceAll('\r', '\\r') };
  if (value !== undefined && !value.includes('\0')) {
    if (!value.includes('\r')) return { encoding: 'text', text: value };
    if (!/[\r\n]/.test(value.replaceAll('\r\n', ''))) return { encoding: 'crlf', text: value };
  }
  return { encoding: 'base64', text: toBase64(toBytes(payload)) };
}
