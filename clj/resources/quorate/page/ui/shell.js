// What surrounds every view: navigation, health, the session and the outage banner.

import { token } from '../core/api.js';
import { byId, h, patch } from '../core/dom.js';
import { time } from '../core/format.js';
import { health, isRemoved } from '../core/health.js';
import { href } from '../core/route.js';
import { state } from '../core/state.js';
import { button } from './actions.js';
import { badge, muted, notice } from './widgets.js';

/** @returns {ReturnType<typeof health> | undefined} */
function condition() {
  const { cluster, error, updated } = state;
  if (!error) return cluster && health(cluster);
  if (error.status === 401) return undefined;
  if (error.status === 403) return { tone: 'bad', label: 'Access denied', detail: `${error.message} Then reload.` };
  const label = error.status ? 'Server unavailable' : 'Server unreachable';
  const age = updated ? ` Last update: ${time(updated)}.` : '';
  return { tone: 'bad', label, detail: `${error.message} Retrying.${age}` };
}

function alternatives() {
  const others = state.cluster?.members.filter(({ name, url }) => url && name !== state.cluster?.name) ?? [];
  return others.length > 0 && [' Try another server:',
    others.map(({ name, url }) => [' ', h('a', { href: `${url}/${location.hash}` }, name)])];
}

/** @param {Destination[]} destinations @param {string} current @param {() => unknown} signOut */
export function drawShell(destinations, current, signOut) {
  const { cluster, me, error } = state;
  const now = condition();
  patch(byId('navigation'), destinations.map(({ id, title }) => {
    const [word] = title.split(' ');
    return h('a', { href: href(id), 'aria-current': id === current && 'page' },
      word, h('span', { class: 'roomy' }, title.slice(word.length)));
  }));
  // Good health says nothing about the jobs, which only the overview checks.
  patch(byId('session'), now && h('a', { href: href('overview'), title: now.detail },
    badge(now.tone === 'good' ? 'Cluster healthy' : now.label, now.tone)),
    me && muted(me.name ?? 'anonymous'),
    me && token() && button('Sign out', signOut));
  const useless = !!error || (cluster && isRemoved(cluster));
  patch(byId('banner'), now?.tone === 'bad'
    && notice([h('strong', {}, `${now.label}. `), now.detail, useless && alternatives()], 'bad'));
  patch(byId('release'), cluster && `Quorate ${cluster.version} on server ${cluster.name}`);
  document.body.classList.toggle('offline', !!error);
  const title = [destinations.find(({ id }) => id === current)?.title, cluster?.name, 'Quorate'].filter(Boolean);
  document.title = (now && now.tone !== 'good' ? '(!) ' : '') + title.join(' · ');
}
