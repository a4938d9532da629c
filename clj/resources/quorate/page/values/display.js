// Shows stored values.

import { h } from '../core/dom.js';
import { count, shorten } from '../core/format.js';
import { dialog } from '../ui/dialog.js';
import { badge, muted } from '../ui/widgets.js';
import { isJson, pretty, tokens } from './pretty.js';

const shownMax = 200_000;
const highlightedMax = 10_000;

/** @param {Payload} payload */
const textOf = ({ value, edn, base64, undecodable }) => value ?? edn ?? base64 ?? undecodable ?? '';

/** @param {Payload} payload */
export function kindOf({ value, edn, base64 }) {
  if (value !== undefined) return isJson(value) ? 'JSON' : 'Text';
  if (edn !== undefined) return 'EDN';
  return base64 === undefined ? 'Undecodable' : 'Binary (base64)';
}

/** @param {string} text @param {Syntax} syntax @returns {Content} */
function highlight(text, syntax) {
  if (text.length > highlightedMax) return text;
  let end = 0;
  return [tokens(text, syntax).map(({ 0: token, index }) => {
    const gap = text.slice(end, index);
    end = index + token.length;
    const kind = token[0] === ':' || text[end] === ':' ? 'name' : token[0] === '"' ? 'string'
      : /^[-\w#]/.test(token) && 'literal';
    return kind ? [gap, h('span', { class: `syntax-${kind}` }, token)] : gap + token;
  }), text.slice(end)];
}

/** @param {Payload} payload */
export function valueBlock(payload) {
  const text = textOf(payload);
  const kind = kindOf(payload);
  const syntax = kind === 'EDN' ? 'edn' : kind === 'JSON' && 'json';
  const content = text.length > shownMax
    ? [text.slice(0, shownMax), muted(`\n… and ${count(text.length - shownMax)} more characters`)]
    : syntax ? highlight(pretty(text, syntax), syntax) : text || muted('(empty)');
  return h('pre', { class: syntax ? 'value structured' : 'value', tabindex: 0 }, content);
}

/** An excerpt that opens the whole value. @param {Payload} payload @param {string} title @param {string} [note] */
export const preview = (payload, title, note) => h('button', {
  type: 'button', class: 'preview', title: 'Inspect',
  onclick: () => dialog(title, [note && h('pre', {}, note), badge(kindOf(payload)), valueBlock(payload)]),
}, payload.base64 && muted('base64 '), shorten(textOf(payload), 80) || '(empty)');
