// Stateless building blocks.

import { h } from '../core/dom.js';
import { duration, none, time, visible } from '../core/format.js';

/** @param {Content[]} content */
export const empty = (...content) => h('p', { class: 'empty' }, content);

/** @param {Content[]} content */
export const muted = (...content) => h('span', { class: 'muted' }, content);

/** A further line in a cell. @param {Content[]} content */
export const detail = (...content) => h('div', { class: 'muted detail' }, content);

/** @param {Content} content @param {Tone} tone */
export const badge = (content, tone = 'plain') => h('span', { class: `badge ${tone}` }, content);

/** @param {Content} content @param {Tone} tone */
export const notice = (content, tone) => h('p', { class: `notice ${tone}`, 'data-id': tone }, content);

/** A name that a user chose. @param {string} name */
export const code = name => h('code', {}, visible(name));

/** @param {Content[]} content */
export const row = (...content) => h('div', { class: 'row' }, content);

/** @param {number | string} [when] */
export const since = when =>
  when ? [time(when), ' ', muted(`(${duration(Date.now() - new Date(when).getTime())})`)] : none;

/** @param {string} title @param {Content} body @param {Content} [tools] */
export const card = (title, body, tools) =>
  h('section', { class: 'card', 'aria-label': title }, h('header', {}, h('h2', {}, title), tools), body);

/** @param {Tile[]} figures */
export const tiles = figures => h('dl', { class: 'tiles' }, figures.map(([label, value, detail, tone]) =>
  h('div', { 'data-id': label }, h('dt', {}, label), h('dd', { class: `figure ${tone ?? ''}` }, value),
    h('dd', { class: 'muted' }, detail))));

/** @param {string} label @param {HTMLElement} control */
export const field = (label, control) => h('label', { class: 'field' }, h('span', {}, label), control);

/** @param {string} name @param {Attributes} attributes */
export const input = (name, attributes = {}) =>
  h('input', { name, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes });

/** @param {string} name @param {[value: string, label: string][]} options @param {string} [chosen] */
export const select = (name, options, chosen) =>
  h('select', { name }, options.map(([value, label]) => h('option', { value, selected: value === chosen }, label)));

/** @param {() => unknown} submit @param {Attributes} attributes @param {Content[]} content */
export const form = (submit, attributes, ...content) =>
  h('form', { ...attributes, onsubmit: event => { event.preventDefault(); submit(); } }, content);

/**
 * @template T
 * @param {T[]} items @param {(item: T) => string | number} id @param {Content} whenEmpty
 * @param {(Column<T> | false)[]} wanted
 */
export function table(items, id, whenEmpty, wanted) {
  if (!items.length) return empty(whenEmpty);
  const columns = wanted.filter(column => column !== false);
  return h('div', { class: 'scroll', 'data-id': 'table' }, h('table', {},
    h('thead', {}, h('tr', {}, columns.map(([title, , style]) => h('th', { scope: 'col', class: style }, title)))),
    h('tbody', {}, items.map(item => h('tr', { 'data-id': id(item) }, columns.map(([title, cell, style], index) =>
      h(index ? 'td' : 'th', index ? { class: style, 'data-label': title } : { scope: 'row' }, cell(item))))))));
}
