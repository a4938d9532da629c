// The form for a new token's grants: one row for each.

import { h } from '../core/dom.js';
import { button } from '../ui/actions.js';
import { input } from '../ui/widgets.js';

/** @type {[group: string, example: string, kinds: [Grant, string][]][]} */
const groups = [
  ['Raw keys', 'users/, or "" for all', [['read_keys', 'Read raw keys'], ['write_keys', 'Write raw keys']]],
  ['Typed keys', '[:users]',
    [['read_edn', 'Read typed keys'], ['write_edn', 'Write typed keys'], ['data', 'Use an atom, map or set']]],
  ['Queues', 'mail or :mail', [['produce_queues', 'Produce for a queue'], ['consume_queues', 'Consume from a queue'],
    ['administer_queues', 'Administer a queue'], ['queues', 'Full use of a queue']]],
  ['Logs', 'events or :events', [['produce_logs', 'Produce for a log'], ['consume_logs', 'Consume from a log'],
    ['administer_logs', 'Administer a log'], ['logs', 'Full use of a log']]],
  ['Locks', 'nightly', [['locks', 'Use a lock'], ['lock_prefixes', 'Use locks by prefix']]],
  ['Groups', 'ledger',
    [['query_groups', 'Query a group'], ['submit_groups', 'Submit to a group'], ['groups', 'Full use of a group']]],
  ['HTTP paths', 'users/ or _queues/mail',
    [['read', 'Read keys, _queues/ and _logs/'], ['write', 'Write keys, _queues/ and _logs/']]],
];

const rawKinds = ['read', 'write', 'read_keys', 'write_keys'];

/** @param {(row: HTMLElement) => void} remove */
function grantRow(remove) {
  const kind = h('select', { name: 'grant', 'aria-label': 'Grant' }, groups.map(([label, , kinds]) =>
    h('optgroup', { label }, kinds.map(([value, text]) => h('option', { value }, text)))));
  const target = input('target', { 'aria-label': 'Prefix or name' });
  function showExample() {
    target.placeholder = groups.find(([, , kinds]) => kinds.some(([value]) => value === kind.value))?.[1] ?? '';
  }
  kind.onchange = showExample;
  showExample();
  /** @type {HTMLElement} */
  const node = h('div', { class: 'grant' }, kind, target, button('Remove', () => remove(node), { subject: 'grant' }));
  return { node, kind, target };
}

export function grantForm() {
  const metrics = input('metrics', { type: 'checkbox' });
  const list = h('div');
  /** @type {ReturnType<typeof grantRow>[]} */
  let rows = [];
  const filled = () => rows.filter(({ target }) => target.value);

  function add() {
    const row = grantRow(node => {
      rows = rows.filter(other => other.node !== node);
      node.remove();
      adder.focus();
    });
    rows.push(row);
    list.append(row.node);
    row.kind.focus();
  }

  const adder = button('Add grant', add);
  add();
  return {
    node: h('div', {}, h('p', { class: 'muted' }, 'Grants, each for one prefix or name'), list, adder,
      h('p', {}, h('label', {}, metrics, ' Metrics of all queues and logs'))),

    /** The fields of the request. */
    grants: () => ({
      metrics: metrics.checked,
      ...Object.fromEntries([...Map.groupBy(filled(), ({ kind }) => kind.value)].map(([kind, same]) =>
        [kind, same.map(({ target: { value } }) => value === '""' && rawKinds.includes(kind) ? '' : value)])),
    }),

    /** What is valid, but probably a mistake. */
    doubts: () => [
      ...filled().length || metrics.checked ? [] : ["Without a grant, the token can only see the cluster's status."],
      ...filled().map(({ target }) => target.value).filter(text => text !== text.trim())
        .map(text => `${JSON.stringify(text)} begins or ends with a space, which is part of the grant.`),
    ],
  };
}
