// Shows both keyspaces as a tree.

import { h, patch } from '../core/dom.js';
import { visible } from '../core/format.js';
import { poll } from '../core/poll.js';
import { href } from '../core/route.js';
import { needTyped, state } from '../core/state.js';
import { pager } from '../ui/paging.js';
import { close, folder, hiding, load, open, stem } from './folders.js';
import { typedSearch } from './search.js';

const spaceNames = { raw: 'Raw keys', edn: 'Typed keys' };

const noMatch = {
  raw: 'No key has this prefix.',
  edn: 'No key matches. Only a string or keyword at the end may be incomplete.',
};

/** A restricted token cannot list the top, so its prefixes stand in. @param {Space} keys @param {string} search */
function root(keys, search) {
  const top = { ...folder(keys, search), ...keys === 'edn' && typedSearch(search), opened: 1 };
  const raw = [...state.me?.read ?? [], ...state.me?.read_keys ?? []]
    .filter(prefix => !prefix.startsWith('_')); // those grant queues and logs
  const granted = state.me?.admin ? [''] : [...new Set(keys === 'raw' ? raw : state.me?.roots_edn)];
  const blocked = (keys === 'edn' && needTyped()) || (!granted.length && 'Your token cannot read these keys.');
  if (blocked) return { ...top, fixed: true, error: new Error(blocked) };
  if (search || granted.includes('')) return top;
  return { ...top, fixed: true, children: granted.map(prefix => folder(keys, prefix, top)) };
}

/** `name` without the part that its folder already shows. @param {string} name @param {Folder} parent */
function label(name, parent) {
  const shared = stem(parent);
  if (!parent.parent || !name.startsWith(shared)) return visible(name);
  return visible(name.slice(shared.length, parent.keys === 'edn' ? -1 : undefined) || name);
}

/** @param {KeyboardEvent} event */
function moveFocus(event) {
  const { currentTarget: tree, target, key } = event;
  if (!(tree instanceof HTMLElement && target instanceof HTMLElement)) return;
  if (!key.startsWith('Arrow') || event.altKey) return;
  event.preventDefault();
  if (target.ariaExpanded === { ArrowRight: 'false', ArrowLeft: 'true' }[key]) return target.click();
  const stops = [...tree.querySelectorAll('a, button')];
  const next = key === 'ArrowLeft' ? target.closest('ul')?.previousElementSibling
    : stops[stops.indexOf(target) + (key === 'ArrowUp' ? -1 : 1)];
  if (next instanceof HTMLElement) next.focus();
}

/** @param {AbortSignal} signal */
export function keyTree(signal) {
  const node = h('ul', { class: 'tree live' });
  node.onkeydown = moveFocus;
  /** @type {Folder[]} */
  let roots = [];
  /** @type {{ search?: string, selected?: Address, reveal?: Address, hiddenIn?: Folder }} */
  let shown = {};

  const draw = () => patch(node, roots.map(branch));
  // The key's own pane reports why it cannot be read.
  const refresh = poll(signal, async attempt => {
    await load(roots, shown.reveal, attempt);
    return shown.selected && hiding(roots, shown.selected, attempt);
  }, ({ value }) => {
    shown.reveal = undefined;
    shown.hiddenIn = value;
    draw();
  });

  /** @param {Folder} one @returns {HTMLElement} */
  function branch(one) {
    const toggle = () => {
      shown.reveal = undefined;
      if (one.opened) close(one);
      else open(roots, one);
      draw();
      refresh();
    };
    return h('li', { 'data-id': `folder ${one.keys} ${one.prefix}` },
      h('button', { type: 'button', class: 'folder', 'aria-expanded': String(!!one.opened), onclick: toggle },
        one.parent ? label(one.prefix, one.parent) : spaceNames[one.keys]),
      !!one.opened && h('ul', {}, contents(one)));
  }

  /** @param {Folder} parent @param {string} key */
  function leaf(parent, key) {
    const { keys } = parent;
    const isSelected = keys === shown.selected?.keys && key === shown.selected.key;
    return h('li', { 'data-id': `key ${key}` },
      h('a', { href: href('data', { keys, key, prefix: shown.search }), 'aria-current': isSelected },
        label(key, parent)));
  }

  /** @param {Folder} one */
  function contents(one) {
    const { page, error, children, fixed } = one;
    const remark = (/** @type {string} */ text) => h('li', { class: 'remark' }, text);
    const binary = (/** @type {string} */ base64) => remark(`base64 ${visible(base64)} (cannot be opened here)`);
    return [
      error ? remark(error.message) : !page && !fixed && remark('Loading…'),
      one === shown.hiddenIn && shown.selected && [leaf(one, shown.selected.key),
        h('li', { class: 'remark elsewhere', 'data-id': 'elsewhere' }, 'is on another page')],
      children.map(branch),
      page && [
        page.items.filter(item => !item.prefix)
          .map(item => item.key ? leaf(one, item.key) : binary(item.key_base64 ?? item.prefix_base64 ?? '')),
        !page.items.length && !page.next && remark(shown.search && !one.parent ? noMatch[one.keys] : 'No keys.'),
        h('li', { 'data-id': 'pager' }, pager(page, trail => {
          one.trail = trail;
          refresh();
        })),
      ],
    ];
  }

  return {
    node,
    /** @param {string} search @param {Address | undefined} selected */
    show(search, selected) {
      if (search !== shown.search) roots = [root('raw', search), root('edn', search)];
      shown = { search, selected, reveal: selected };
      draw();
      refresh();
    },
  };
}
