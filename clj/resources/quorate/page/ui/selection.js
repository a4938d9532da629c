// Lets the user tick rows of a live listing and act on them together.

import { failure } from '../core/api.js';
import { h } from '../core/dom.js';
import { count, plural } from '../core/format.js';
import { button, guardedButton, perform } from './actions.js';

const namedMax = 10;

/** @param {string[]} names */
const some = names =>
  names.slice(0, namedMax).join(', ') + (names.length > namedMax ? ` and ${count(names.length - namedMax)} more` : '');

/**
 * A row stays selected when it leaves the page, as rows of a busy queue do all the time.
 * @template Item
 * @param {string} noun @param {(item: Item) => string} idOf @param {(item: Item) => string} nameOf
 * @param {() => void} redraw
 */
export function selection(noun, idOf, nameOf, redraw) {
  /** @type {Map<string, Item>} */
  const chosen = new Map();
  const has = (/** @type {Item} */ item) => chosen.has(idOf(item));

  /** @param {Item[]} items @param {boolean} selected */
  function set(items, selected) {
    for (const item of items) {
      if (selected) chosen.set(idOf(item), item);
      else chosen.delete(idOf(item));
    }
    redraw();
  }

  const clear = () => set([...chosen.values()], false);

  /** @param {Item[]} items @param {string} label @param {Content} content */
  function checkbox(items, label, content) {
    const all = items.length > 0 && items.every(has);
    const box = h('input', { type: 'checkbox', 'aria-label': label, checked: all, onclick: () => set(items, !all) });
    box.indeterminate = !all && items.some(has);
    return h('label', { class: 'choice' }, box, content);
  }

  /** Throws a report unless every item succeeds. @param {Item[]} items @param {Bulk<Item>} bulk */
  async function applyAll(items, { done, apply }) {
    /** @type {{ name: string, why: string }[]} */
    const failed = [];
    let unavailable = false;
    for (const item of items) {
      // Each further request might wait for its own timeout.
      if (unavailable) {
        failed.push({ name: nameOf(item), why: 'Not attempted.' });
        continue;
      }
      try {
        await apply(item);
        set([item], false);
      } catch (thrown) {
        const { message, status = 500 } = failure(thrown);
        failed.push({ name: nameOf(item), why: message });
        unavailable = status >= 500;
      }
    }
    if (!failed.length) return `${done} ${plural(items.length, noun)}.`;
    const reasons = [...Map.groupBy(failed, ({ why }) => why)]
      .map(([why, same]) => `${some(same.map(({ name }) => name))}: ${why}`);
    const summary = `${done} ${count(items.length - failed.length)} of ${plural(items.length, noun)}.`;
    throw new Error([`${summary} The rest are still selected.`, ...reasons].join('\n'));
  }

  /** @param {Bulk<Item>} bulk @param {string | false} unable */
  function bulkButton(bulk, unable) {
    const { label, consequence } = bulk;
    const items = [...chosen.values()];
    const none = !items.length && `Select some ${noun}s first.`;
    const options = { blocked: unable || none, subject: `selected ${noun}s` };
    const action = () => applyAll(items, bulk);
    if (!consequence) return button(label, () => perform(action), options);
    const question = `${label} ${plural(items.length, noun)}?`;
    return guardedButton(label, [question, `${some(items.map(nameOf))}. ${consequence}`], action, options);
  }

  return {
    clear,
    /** @param {Item} item @param {Content} content */
    box: (item, content) => checkbox([item], `Select ${noun} ${nameOf(item)}`, content),
    /** @param {Item} item */
    drop: item => set([item], false),
    /** @param {Item[]} shown @param {Bulk<Item>[]} bulks @param {string | false} blocked */
    bar(shown, bulks, blocked) {
      const visible = shown.filter(has);
      for (const item of visible) chosen.set(idOf(item), item);
      const hidden = chosen.size - visible.length;
      return (shown.length > 0 || hidden > 0) && h('div', { class: 'row bulk', 'data-id': 'bulk' },
        checkbox(shown, `Select all ${noun}s on this page`, 'Select all'),
        bulks.map(bulk => bulkButton(bulk, blocked)),
        h('span', { class: 'muted', role: 'status' },
          chosen.size > 0 && `${count(chosen.size)} selected`, hidden > 0 && `, ${count(hidden)} not shown`),
        chosen.size > 0 && button('Clear', clear, { subject: `selected ${noun}s` }));
    },
  };
}
