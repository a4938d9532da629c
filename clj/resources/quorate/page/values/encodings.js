// Converts between stored values and the text in an editor, without loss.

/** @param {Uint8Array} bytes @returns {Payload} */
export function fromBytes(bytes) {
  try {
    return { value: new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes) };
  } catch {
    return { base64: toBase64(bytes) };
  }
}

/** @param {Payload} payload */
export function toBytes({ value, edn, base64 }) {
  if (base64 === undefined) return new TextEncoder().encode(value ?? edn);
  try {
    return Uint8Array.from(atob(base64), character => character.charCodeAt(0));
  } catch {
    throw new Error('The value is not valid base64; correct it or choose another format.');
  }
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
