// The form for a new or changed value.

import { h } from '../core/dom.js';
import { visible } from '../core/format.js';
import { needQuorum, state } from '../core/state.js';
import { button, perform, toolbar } from '../ui/actions.js';
import { confirm } from '../ui/dialog.js';
import { fromCluster } from '../ui/live.js';
import { field, form, input, row, select } from '../ui/widgets.js';
import { convert, editable, encodings } from '../values/encodings.js';
import { isJson, pretty } from '../values/pretty.js';
import { write } from './store.js';

/** @param {Entry | undefined} original */
function expiryFields(original) {
  /** @type {[string, string][]} */
  const choices = [['keep', 'Keep as it is'], ['never', 'Never'], ['ttl', 'After a TTL']];
  const mode = select('expiry', choices.slice(original ? 0 : 1));
  const seconds = input('ttl', { type: 'number', min: 1, required: true, disabled: true });
  const adapt = () => { seconds.disabled = mode.value !== 'ttl'; };
  mode.onchange = adapt;
  return {
    controls: [mode, seconds], adapt,
    nodes: [field('Expires', mode), field('TTL in seconds', seconds)],
    query: () => ({ keep: { keep_ttl: true }, ttl: { ttl: seconds.valueAsNumber } })[mode.value],
  };
}

/**
 * @param {AbortSignal} signal @param {Address & Entry | undefined} original undefined for a new key
 * @param {(saved?: Address) => void} finish @param {Draft} [resumed] what an earlier editor had not saved
 */
export function editor(signal, original, finish, resumed) {
  const start = editable(original?.payload ?? { value: '' });
  const space = select('keys', [['raw', 'Raw'], ['edn', 'Typed (EDN)']], original?.keys);
  const name = input('key', { required: true });
  const encoding = select('encoding', Object.entries(encodings).map(([id, { label }]) => [id, label]), start.encoding);
  const text = h('textarea', { name: 'value', rows: 16, spellcheck: 'false', autocapitalize: 'off' });
  const expiry = expiryFields(original);
  // The whitespace in JSON is part of the stored bytes, so it changes only on request.
  text.value = start.encoding === 'edn' ? pretty(start.text, 'edn') : start.text;
  text.setSelectionRange(0, 0);
  const initial = text.value;
  const controls = [space, name, encoding, text, ...expiry.controls];
  if (resumed) for (const control of controls) control.value = resumed.fields[control.name];
  /** The encoding of the text in the box. */
  let format = encoding.value;

  async function changeFormat() {
    const converted = convert(text.value, format, encoding.value);
    const warning = `The same value cannot be written as "${encodings[encoding.value].label}". `
      + 'The text in the box will be read in that format, so saving will store another value.';
    if (converted !== undefined) text.value = converted;
    else if (original && !await confirm('Change the value?', warning, 'Change format')) encoding.value = format;
    format = encoding.value;
  }

  function adaptToSpace() {
    const typed = space.value === 'edn';
    for (const option of encoding.options) option.disabled = option.value === 'edn' && !typed;
    name.placeholder = typed ? '[:users 42]' : 'config/colour';
  }

  function changeSpace() {
    adaptToSpace();
    if (format !== 'base64') encoding.value = space.value === 'edn' ? 'edn' : 'text';
    format = encoding.value;
  }

  /** @returns {Draft | undefined} */
  function draft() {
    if (text.value === initial && (!original || format === start.encoding)) return undefined;
    return { original, fields: Object.fromEntries(controls.map(control => [control.name, control.value])) };
  }

  async function save() {
    if (!node.reportValidity()) return;
    const plain = format === 'base64' ? convert(text.value, format, start.encoding) ?? '' : text.value;
    if (start.encoding !== 'edn' && isJson(initial) && !isJson(plain)
      && !await confirm('Save invalid JSON?', 'The stored value is JSON, but yours is not.', 'Save anyway')) return;
    /** @type {Address} */
    const address = { keys: space.value === 'edn' ? 'edn' : 'raw', key: original?.key ?? name.value };
    text.readOnly = true;
    await perform(async () => {
      await write(address, original?.revision, encodings[encoding.value].payload(text.value), expiry.query());
      if (!signal.aborted) finish(address);
      return `Saved ${visible(address.key)}.`;
    });
    text.readOnly = false;
  }

  const buttons = fromCluster(signal, () => toolbar(
    button('Save', save, { style: 'primary', blocked: needQuorum() }),
    button('Reformat', () => { text.value = pretty(text.value, encoding.value === 'edn' ? 'edn' : 'json'); }),
    button('Cancel', () => finish())));
  const submit = () => buttons.querySelector('button')?.click();
  const node = form(submit, { class: 'editor' },
    !original && row(field('Keyspace', space), field('Key', name)),
    field('Value', text), row(field('Format', encoding), expiry.nodes), buttons);
  node.onkeydown = event => { if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) submit(); };
  space.disabled = !state.me?.typed;
  space.onchange = changeSpace;
  encoding.onchange = changeFormat;
  adaptToSpace();
  expiry.adapt();
  queueMicrotask(() => (original ? text : name).focus());
  return { node, draft };
}
