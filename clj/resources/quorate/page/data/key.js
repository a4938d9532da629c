// One key: its live value and metadata, and the way to edit or delete it.

import { h, patch } from '../core/dom.js';
import { duration, size, time, visible } from '../core/format.js';
import { needWrite } from '../core/state.js';
import { button, guardedButton, toolbar } from '../ui/actions.js';
import { live } from '../ui/live.js';
import { badge, code, empty, notice, row } from '../ui/widgets.js';
import { kindOf, valueBlock } from '../values/display.js';
import { toBytes } from '../values/encodings.js';
import { editor } from './editor.js';
import { reader, write } from './store.js';

/** @param {Expiry} expiry */
function expiryBadge({ ttl_ms, expires_at, ephemeral }) {
  if (ttl_ms !== undefined) return badge(`TTL ${duration(ttl_ms)}`, 'warn');
  if (expires_at) return badge(`Expires ${time(expires_at)}`, 'warn');
  return ephemeral ? badge('Ephemeral', 'warn') : badge('No expiry');
}

/** @param {AbortSignal} signal @param {Address} address @param {Draft} [unsaved] @returns {View} */
export function keyView(signal, address, unsaved) {
  const value = h('div', { class: 'live' });
  const form = h('div');
  /** @type {Entry | undefined} */
  let known;
  let description = '';
  /** @type {{ revision: number, draft: () => Draft | undefined } | undefined} */
  let editing;
  // It shows an earlier value, so it waits until the present token has read the key.
  let waiting = unsaved;

  /** @param {Entry} entry @param {Draft} [resumed] */
  function edit(entry, resumed) {
    const lifetime = new AbortController();
    const { node, draft } = editor(AbortSignal.any([signal, lifetime.signal]), { ...address, ...entry }, () => {
      lifetime.abort();
      editing = undefined;
      form.replaceChildren();
      heading.focus();
      status.redraw();
    }, resumed);
    editing = { revision: entry.revision, draft };
    form.replaceChildren(node);
    status.redraw();
  }

  /** @param {Entry} entry */
  function actions(entry) {
    const name = visible(address.key);
    const owned = !!entry.expiry?.ephemeral && 'An ephemeral key belongs to the process that wrote it.';
    return toolbar(
      button('Edit', () => edit(entry), { style: 'primary', blocked: needWrite(entry) || owned }),
      guardedButton('Delete', [`Delete ${name}?`, 'This cannot be undone.'],
        () => write(address, entry.revision).then(() => `Deleted ${name}.`), { blocked: needWrite(entry) }));
  }

  /** @param {{ entry?: Entry }} loaded */
  function render({ entry }) {
    // A value may have megabytes, so it is laid out only when it changes.
    if (entry?.revision !== known?.revision) {
      patch(value, entry && valueBlock(entry.payload));
      description = entry ? `${kindOf(entry.payload)}, ${size(toBytes(entry.payload).length)}` : '';
    }
    known = entry;
    value.hidden = !!editing && editing.revision === entry?.revision;
    if (!entry) return empty('This key does not exist. It may have expired or been deleted.');
    return [
      h('div', { class: 'split' },
        row(badge(description), badge(`Revision ${entry.revision}`), entry.expiry && expiryBadge(entry.expiry)),
        !editing && actions(entry)),
      editing && !value.hidden
        && notice('This key changed while you were editing. Copy your text, cancel and edit again. It is now:', 'warn'),
    ];
  }

  const heading = h('h2', { tabindex: -1 }, code(address.key));
  const read = reader(address);
  const status = live(signal, async attempt => {
    const entry = await read(known, attempt);
    if (waiting?.original) edit(waiting.original, waiting);
    waiting = undefined;
    return { entry };
  }, render, { local: true });
  return { nodes: [heading, status.node, value, form], draft: () => waiting ?? editing?.draft() };
}
