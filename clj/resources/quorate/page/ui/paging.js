// Pages through listings, so that neither requests nor the DOM grow with the data.

import { h } from '../core/dom.js';
import { button } from './actions.js';
import { live } from './live.js';
import { card, empty, form, input, muted } from './widgets.js';

const pageSize = 25;
const requestsMax = 4;

/**
 * Filters and partitions make responses short or empty, so a page may take a few.
 * @template {{ next?: string }} Response
 * @template Item
 * @param {string[]} trail the cursors that led to this page
 * @param {(paging: Query) => Promise<Response>} load @param {(response: Response) => Item[]} itemsOf
 */
export async function loadPage(trail, load, itemsOf) {
  /** @type {Item[]} */
  const items = [];
  let next = trail.at(-1);
  let requests = 0;
  do {
    const response = await load({ limit: pageSize - items.length, cursor: next });
    items.push(...itemsOf(response));
    next = response.next;
  } while (next && items.length < pageSize && ++requests < requestsMax);
  return { items, next, trail };
}

/** Whether the page is empty although the listing may not be. @param {Paged<unknown>} page */
export const isGap = ({ items, trail, next }) => !items.length && (!!next || trail.length > 0);

/** @param {Paged<unknown>} page @param {(trail: string[]) => void} go */
export function pager({ trail, next }, go) {
  return (next || trail.length > 0) && h('div', { class: 'row pager', 'data-id': 'pager' },
    button('Previous', () => go(trail.slice(0, -1)), { blocked: !trail.length && 'This is the first page.' }),
    muted(`Page ${trail.length + 1}`),
    button('Next', () => next && go([...trail, next]), { blocked: !next && 'This is the last page.' }));
}

/**
 * A live listing with a pager.
 * @template {{ next?: string }} Page
 * @template Item
 * @param {AbortSignal} signal @param {(paging: Query, signal: AbortSignal) => Promise<Page>} load
 * @param {(page: Page) => Item[]} items @param {(items: Item[]) => Content} render
 */
export function paged(signal, load, items, render) {
  /** @type {string[]} */
  let trail = [];
  const { node, refresh, redraw } = live(signal, attempt => loadPage(trail, paging => load(paging, attempt), items),
    page => [isGap(page) ? empty('Nothing on this page.') : render(page.items), pager(page, go)]);

  /** @param {string[]} to */
  function go(to) {
    trail = to;
    refresh();
  }

  return { node, redraw, restart: () => go([]) };
}

/** A field that calls `search` when the user stops typing. @param {string} label @param {() => void} search */
export function searchForm(label, search) {
  const field = input('search', { type: 'search', placeholder: label, 'aria-label': label });
  let typing = 0;
  field.oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(search, 250);
  };
  return { node: form(search, { role: 'search' }, field), text: () => field.value };
}

/**
 * A card with a searchable listing of queues, logs or locks.
 * @template Item
 * @param {AbortSignal} signal @param {string} title
 * @param {(query: Query, signal: AbortSignal) => Promise<Catalog<Item>>} load
 * @param {(items: Item[], noMatch: string) => Content} render `noMatch` is empty unless the user is searching
 */
export function catalog(signal, title, load, render) {
  const search = searchForm(`Search ${title.toLowerCase()}`, () => restart());
  const { node, restart } = paged(signal,
    (paging, attempt) => load({ ...paging, details: true, contains: search.text() }, attempt),
    page => page.details, items => render(items, search.text() && 'No name matches your search.'));
  return card(title, node, search.node);
}

/**
 * A page of a listing that the server sends whole.
 * @template Item
 * @param {Item[]} all @param {Query} paging
 */
export function slice(all, { cursor = 0 }) {
  const end = Number(cursor) + pageSize;
  return { items: all.slice(Number(cursor), end), next: end < all.length ? String(end) : undefined };
}
