// The console's entry point: shows the view that the URL names.

import { clusterView } from './cluster/view.js';
import { byId, h } from './core/dom.js';
import { currentRoute } from './core/route.js';
import { onState, state, switchToken, watchState } from './core/state.js';
import { dataView } from './data/view.js';
import { locksView } from './locks/view.js';
import { overviewView } from './overview/view.js';
import { queuesView } from './queues/view.js';
import { dismissToast, ignoreRepeatedPresses } from './ui/actions.js';
import { confirm, dismissDialogs } from './ui/dialog.js';
import { drawShell } from './ui/shell.js';
import { signInView } from './ui/sign-in.js';
import { empty } from './ui/widgets.js';

/** @type {Destination[]} */
const destinations = [
  { id: 'overview', title: 'Overview', open: overviewView },
  { id: 'data', title: 'Data', open: dataView, needsStore: true },
  { id: 'queues', title: 'Queues and logs', open: queuesView, needsStore: true },
  { id: 'locks', title: 'Locks and clients', open: locksView },
  { id: 'cluster', title: 'Cluster and access', open: clusterView },
];

let route = currentRoute();
/** @type {{ view: View, audience: string, lifetime: AbortController } | undefined} */
let shown;

/** Whom the view is for. Nothing that one token could see may stay on screen for another. */
const audience = () => state.me ? JSON.stringify(state.me) : String(state.error?.status === 401);

/** @param {AbortSignal} signal @param {Draft} [draft] @returns {View} */
function open(signal, draft) {
  if (state.error?.status === 401) return signInView(draft);
  if (!state.me) return { nodes: [empty('Waiting for the server…')], draft: () => draft };
  const destination = destinations.find(({ id }) => id === route.view);
  if (!destination) return { nodes: [h('h1', {}, 'Not found'), empty('There is no such view; choose one above.')] };
  if (destination.needsStore && state.cluster?.operations_only) {
    const why = 'This node runs its own state machine, so it has no keys, queues or logs.';
    return { nodes: [h('h1', {}, destination.title), empty(why)] };
  }
  return destination.open(signal, route.parameters, draft);
}

/** @param {Draft} [draft] an unsaved value, for the new view to take over */
function mount(draft) {
  dismissDialogs();
  dismissToast();
  shown?.lifetime.abort();
  const lifetime = new AbortController();
  shown = { view: open(lifetime.signal, draft), audience: audience(), lifetime };
  byId('view').replaceChildren(...shown.view.nodes);
}

const mayLeave = async () =>
  !shown?.view.draft?.() || await confirm('Discard your changes?', 'They have not been saved.', 'Discard');

async function signOut() {
  if (!await mayLeave()) return;
  switchToken('');
  mount();
}

const drawFrame = () => drawShell(destinations, route.view, signOut);

async function navigate() {
  const next = currentRoute();
  dismissDialogs();
  const leaves = await mayLeave();
  history.replaceState(null, '', (leaves ? next : route).url);
  if (!leaves) return;
  const update = next.view === route.view && shown?.view.update;
  route = next;
  drawFrame();
  if (update) return update(route.parameters);
  mount();
  byId('view').focus({ preventScroll: true });
  scrollTo(0, 0);
}

addEventListener('hashchange', navigate);
addEventListener('beforeunload', event => { if (shown?.view.draft?.()) event.preventDefault(); });
onState(() => {
  drawFrame();
  if (shown?.audience !== audience()) mount(shown?.view.draft?.());
});
ignoreRepeatedPresses();
drawFrame();
watchState();
