// The data view: the key tree beside the selected key.

import { h } from '../core/dom.js';
import { href } from '../core/route.js';
import { needWrite, state } from '../core/state.js';
import { button, toolbar } from '../ui/actions.js';
import { fromCluster } from '../ui/live.js';
import { empty, form, input } from '../ui/widgets.js';
import { editor } from './editor.js';
import { keyView } from './key.js';
import { keyTree } from './tree.js';

/** @param {Query} parameters */
const go = parameters => location.assign(href('data', parameters));

/** @param {AbortSignal} signal @param {string} prefix @param {Draft} [unsaved] @returns {View} */
function newKeyView(signal, prefix, unsaved) {
  let finished = false;
  const { node, draft } = editor(signal, undefined, saved => {
    finished = true;
    go({ ...saved, prefix });
  }, unsaved);
  return { nodes: [h('h2', {}, 'New key'), node], draft: () => finished ? undefined : draft() };
}

const introduction = () => ({
  nodes: [empty('Select a key to see its value.', h('br'),
    'HTTP clients use raw keys by default; Clojure and Java programs use typed keys.')],
});

/** @param {AbortSignal} signal @param {URLSearchParams} initial @param {Draft} [unsaved] @returns {View} */
export function dataView(signal, initial, unsaved) {
  const tree = keyTree(signal);
  const search = input('prefix', { type: 'search', placeholder: 'users/ or [:users]', 'aria-label': 'Key prefix' });
  const pane = h('section', { class: 'card', 'aria-label': 'Key' });
  const layout = h('div', { class: 'explorer' }, h('section', { class: 'card', 'aria-label': 'Keys' },
    form(() => go({ prefix: search.value }), { class: 'find', role: 'search' }, search, h('button', {}, 'Find')),
    tree.node), pane);
  let lifetime = new AbortController();
  /** @type {View} */
  let detail;

  /** @param {URLSearchParams} parameters @param {Draft} [draft] */
  function update(parameters, draft) {
    const prefix = parameters.get('prefix') ?? '';
    const key = parameters.get('key');
    /** @type {Address | undefined} */
    const address = key ? { keys: parameters.get('keys') === 'edn' ? 'edn' : 'raw', key } : undefined;
    lifetime.abort();
    lifetime = new AbortController();
    detail = address ? keyView(lifetime.signal, address, draft)
      : parameters.has('new') ? newKeyView(lifetime.signal, prefix, draft) : introduction();
    pane.replaceChildren(h('a', { class: 'back', href: href('data', { prefix }) }, '← All keys'), ...detail.nodes);
    layout.classList.toggle('selected', !!address || parameters.has('new'));
    search.value = prefix;
    tree.show(prefix, address);
  }

  signal.addEventListener('abort', () => lifetime.abort());
  update(initial, unsaved);
  const { me } = state;
  const writable = !!me?.admin || [me?.write, me?.write_keys, me?.write_edn, me?.data].some(grants => grants?.length);
  const create = fromCluster(signal, () =>
    toolbar(button('New key', () => go({ new: true, prefix: search.value }), { blocked: needWrite({ writable }) })));
  return {
    nodes: [h('div', { class: 'split title' }, h('h1', {}, 'Data'), create), layout],
    update, draft: () => detail.draft?.(),
  };
}
