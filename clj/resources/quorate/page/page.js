// The page of a Quorate server. What users have stored is only ever set as text.

const clusterEvery = 2000;
const trendsEvery = 4000;
const keysPerPage = 100;
const newsWithin = 10000;
const answerWithin = 90000; // replacing a member may take a minute
const diskFull = 0.9;

const at = id => document.getElementById(id);

/** An element with properties and children; texts stay texts. */
function make(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name in element && name !== 'list') element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children);
  return element;
}

/** Makes the children of `parent` like these and touches only what differs, so that focus, selection and a screen reader's place stay. */
function fill(parent, children) {
  // A button never becomes that of another server or action.
  const identity = node => `${node.nodeName} ${node.dataset?.id}`;
  const spare = [...parent.childNodes];
  const nodes = children.map(child => {
    const i = spare.findIndex(node => identity(node) === identity(child));
    if (i < 0) return child;
    const [node] = spare.splice(i, 1);
    if (node.isEqualNode(child)) return node;
    if (node instanceof Text) return Object.assign(node, { data: child.data });
    for (const name of node.getAttributeNames()) if (!child.hasAttribute(name)) node.removeAttribute(name);
    for (const { name, value } of child.attributes) node.setAttribute(name, value);
    fill(node, [...child.childNodes]);
    return node;
  });
  for (const node of spare) node.remove();
  nodes.forEach((node, i) => { if (parent.childNodes[i] !== node) parent.insertBefore(node, parent.childNodes[i] ?? null); });
}

const say = (id, text) => fill(at(id), [new Text(text)]);

// --- requests

const turns = {};

/** Takes over a part of the page. The function returned tells whether nothing has done so since: otherwise an answer comes too late. */
function turn(part) {
  const mine = turns[part] = {};
  return () => turns[part] === mine;
}

const tokenKey = 'quorate-token';

/** The response; throws an Error with the server's sentence when it refuses. */
async function ask(method, path, { headers = {}, body, signal = AbortSignal.timeout(answerWithin) } = {}) {
  const token = sessionStorage.getItem(tokenKey);
  // Relative to the page, which may be served under a prefix.
  const response = await fetch(`.${path}`, {
    method, body, signal, cache: 'no-store',
    headers: { ...(token ? { Authorization: `Bearer ${token}` } : {}), Accept: 'application/json', ...headers },
  }).catch(() => {
    throw new Error(method === 'GET' ? 'This server does not answer; try another member.'
      : 'This server does not answer, but the change may have been made; check before you retry.');
  });
  if (response.ok) return response;
  if (response.status === 401 && token === sessionStorage.getItem(tokenKey)) at('access').hidden = false;
  const text = await response.text();
  let sentence = text;
  try { sentence = JSON.parse(text).error ?? text; } catch { /* it is plain text */ }
  throw Object.assign(new Error(sentence.trim() || `The server responded ${response.status}.`), { status: response.status });
}

const read = async (path, options) => (await ask('GET', path, options)).json();
const news = path => read(path, { signal: AbortSignal.timeout(newsWithin) });

let attempts = 0;

/** Runs an action of the user, and shows why it failed. */
async function attempt(action) {
  at('message').hidden = true;
  document.body.toggleAttribute('data-busy', ++attempts > 0);
  try {
    return await action();
  } catch (error) {
    at('message').textContent = error.message;
    at('message').hidden = false;
  } finally {
    document.body.toggleAttribute('data-busy', --attempts > 0);
  }
}

/** Asks for a yes, and for one of the `choices` if there are any. Returns true, or the choice; false for a no. */
function sure(question, choices = []) {
  const dialog = at('sure');
  // One yes must not answer two questions.
  if (dialog.open) return false;
  at('question').textContent = question;
  at('choices').hidden = at('choice').disabled = !choices.length;
  at('choice').replaceChildren(make('option', { value: '' }, 'Choose one'), ...choices.map(choice => make('option', {}, choice)));
  dialog.returnValue = 'no';
  dialog.showModal();
  return new Promise(resolve => dialog.addEventListener('close',
    () => resolve(dialog.returnValue === 'yes' && (!choices.length || at('choice').value)), { once: true }));
}

// --- partitions

/** `{ partitions, draining, replicas, split_at }`; empty for a store without partitions. */
let placement = {};

function partitionRow({ partition, from, to, servers, leader, keys, joining, leaving, pinned }) {
  const bound = (key, none) => key === null ? make('span', { className: 'quiet' }, none) : make('code', {}, typeof key === 'string' ? visible(key) : JSON.stringify(key));
  const moves = [...joining.map(name => `${name} joins`), ...leaving.map(name => `${name} leaves`), ...pinned ? ['pinned'] : []];
  return make('tr', { 'data-id': partition },
    make('th', { scope: 'row' }, partition),
    make('td', { 'data-label': 'From' }, bound(from, 'the start')),
    make('td', { 'data-label': 'Before' }, bound(to, 'the end')),
    make('td', { 'data-label': 'Servers' }, servers.join(', ')),
    make('td', { 'data-label': 'Leader', className: leader ? '' : 'bad' }, leader ?? 'none'),
    make('td', { 'data-label': 'Keys' }, leader ? number(keys) : '–'),
    make('td', {}, moves.join(', ')));
}

function share(name) {
  const { partitions, draining } = placement;
  const held = partitions.filter(({ servers, leaving }) => [...servers, ...leaving].includes(name));
  return `${held.length}, leads ${held.filter(({ leader }) => leader === name).length}${draining.includes(name) ? ', draining' : ''}`;
}

/** One sentence for each problem of a server, however many partitions have it. */
function partitionProblems() {
  const all = (placement.partitions ?? []).flatMap(({ partition, problems }) => problems.map(one => ({ ...one, partition })));
  const having = (server, problem) => all.filter(one => one.server === server && one.problem === problem).map(one => one.partition);
  return [...new Set(all.map(({ server, problem }) => `${server}, partition ${having(server, problem).join(', ')}: ${problem}`))];
}

function showPartitions() {
  const { partitions } = placement;
  at('partitioned').hidden = at('shares').hidden = !partitions;
  fill(at('partitions'), (partitions ?? []).map(partitionRow));
}

// --- members

const ms = us => us === undefined || us === null ? '–' : `${(us / 1000).toFixed(us < 10000 ? 1 : 0)} ms`;
const number = n => n.toLocaleString('en');
const time = ms => new Date(ms).toDateString() === new Date().toDateString() ? new Date(ms).toLocaleTimeString() : new Date(ms).toLocaleString();

let members = [];

async function change(question, method, path) {
  if (question && !await sure(question)) return;
  await attempt(async () => {
    try {
      await ask(method, path);
    } catch (error) {
      if (error.status !== 409 || !error.message.includes('force=true')) throw error;
      error.message = error.message.replace(/; add \?force=true.*/, '; start the unreachable servers first.')
        .replace('or add ?force=true if', 'or continue if');
      if (!await sure(`${error.message} Do it anyway?`)) throw error;
      await ask(method, path + (path.includes('?') ? '&' : '?') + 'force=true');
    }
    await showCluster();
  });
}

async function replacement(dead) {
  const others = members.filter(({ name, reachable }) => reachable && name !== dead).map(({ name }) => name);
  const by = await sure(`Which server replaces ${dead}? It must have joined already; ${dead} will be removed.`, others);
  if (by) await change(null, 'POST', `/_members/${encodeURIComponent(dead)}/replace?by=${encodeURIComponent(by)}`);
}

function actions({ name, reachable, status }, leader) {
  const path = `/_members/${encodeURIComponent(name)}`;
  const button = (text, onclick) => make('button', { type: 'button', onclick, 'data-id': text, 'aria-label': `${text} ${name}` }, text);
  const all = [];
  if (reachable && name !== leader && status?.role === 'follower') all.push(button('Lead', () => change(`Make ${name} the leader?`, 'POST', `${path}/lead`)));
  if (!reachable) all.push(button('Replace', () => replacement(name)));
  if (members.length > 1) all.push(button('Remove', () => change(`Remove ${name} from the cluster?`, 'DELETE', path)));
  return all;
}

function row(member, leader, last) {
  const { name, url, reachable, status, outside } = member;
  const role = !reachable ? 'no answer' : outside ? 'not a member' : status?.role ?? (url ? 'starting' : 'running');
  const behind = status && last !== undefined ? Math.max(0, last - (status.applied_log_index ?? 0)) : undefined;
  const trips = (status?.peers ?? []).map(peer => peer.round_trip_us).filter(us => us !== null && us !== undefined);
  return make('tr', { 'data-id': name },
    make('th', { scope: 'row' }, url ? make('a', { href: url }, name) : name),
    make('td', { className: !reachable ? 'bad' : name === leader ? 'good' : '' }, role),
    make('td', { 'data-label': 'Behind' }, behind === undefined || outside ? '–' : number(behind)),
    make('td', { 'data-label': 'Disk' }, status?.disk ? `${(status.disk.free_bytes / 2 ** 30).toFixed(1)} GiB free` : '–'),
    make('td', { 'data-label': 'Log sync' }, ms(status?.fsync?.last_us)),
    make('td', { 'data-label': 'Round trip' }, trips.length ? ms(Math.max(...trips)) : '–'),
    ...placement.partitions ? [make('td', { 'data-label': 'Partitions' }, share(name))] : [],
    make('td', {}, ...outside ? [] : actions(member, leader)));
}

function problemsOf({ name, status }) {
  const used = status?.disk ? 1 - status.disk.free_bytes / status.disk.total_bytes : 0;
  return [status?.problem, status?.waiting_for, used >= diskFull && `Its disk is ${Math.round(used * 100)} % full; free some space.`]
    .filter(Boolean).map(problem => `${name}: ${problem}`)
    .concat((status?.diverged ?? []).map(({ server }) => `${server}: Its state differs from the majority's; replace its data.`));
}

function joinCommand() {
  const known = members.filter(({ url }) => /^https?:..[^/]+$/.test(url));
  if (placement.operations_only || !known.length) return 'Start another instance of the application with :join? true.';
  const local = known.every(({ url }) => /^https?:..(localhost:|127\.|\[::1\])/.test(url));
  const trust = known[0]?.url.startsWith('https:') ? ' --https --tls-cert FILE --tls-key FILE --tls-ca FILE' : local ? '' : ' --insecure';
  const layout = (placement.replicas ? ` --replicas ${placement.replicas}` : '') + (placement.split_at ? ` --split-at ${placement.split_at}` : '');
  return `quorate serve --name NAME${local ? '' : ' --host HOST'} --port PORT${trust}${layout} --join --cluster ${known.map(m => `${m.name}=${m.url}`).join(',')}`;
}

function summarize(text, well) {
  say('summary', text);
  at('summary').className = well ? 'good' : 'bad';
  document.title = `${well ? '' : '(!) '}${heard ? `${heard.name} – ` : ''}Quorate`;
}

let heard;

async function showCluster() {
  const current = turn('cluster');
  const { name, leader, members: servers, foreign = [], error, ...rest } = await news('/_cluster').catch(error => ({ error }));
  if (!current()) return;
  document.body.classList.toggle('stale', !!error);
  if (error) return summarize(error.message + (heard ? ` Last updated at ${time(heard.at)}.` : ''), false);
  placement = rest;
  heard = { name, at: Date.now() };
  const statusOf = wanted => servers.find(server => server.name === wanted)?.status;
  const listed = statusOf(name)?.members ?? [];
  for (const server of servers) server.outside = listed.length > 0 && !listed.some(member => member.name === server.name);
  members = servers.filter(server => !server.outside);
  const answering = members.filter(member => member.reachable).length;
  const strays = foreign.map(({ name, url, cluster_id }) =>
    `The server ${name}${url ? ` at ${url}` : ''} belongs to another cluster, ${cluster_id}.`);
  const problems = [...strays, ...new Set(servers.flatMap(problemsOf)), ...partitionProblems()];
  const unled = `there is no leader, so ${placement.partitions ? 'members, tokens and queues cannot change' : 'nothing can be written here'}`;
  summarize(`${name}: ${answering} of ${members.length} servers reachable, ${leader ? `${leader} leads` : unled}.`
    + (statusOf(name)?.writes_refused ? ' This server refuses writes.' : '')
    + (problems.length ? ` Problems: ${problems.length}.` : ''), leader && answering === members.length && !problems.length);
  fill(at('members'), servers.map(server => row(server, leader, statusOf(leader)?.last_log_index)));
  fill(at('problems'), problems.map(problem => make('li', {}, problem)));
  showPartitions();
  say('join', joinCommand());
  at('store').hidden = at('tokens').hidden = !!rest.operations_only;
  if (listDue && !rest.operations_only) find();
}

// --- plots

const width = 300, height = 110;

function svg(tag, attributes, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** From a time to its place on an axis. */
const scale = (from, to) => ms => (ms - from) / (to - from || 1) * width;
const axis = (...labels) => make('div', { className: 'axis' }, ...labels.map(label => make('span', {}, label)));
const mark = (x, title) => svg('line', { x1: x, x2: x, y1: 0, y2: height, class: 'election' }, svg('title', {}, title));

function line(values, places, most, className) {
  let path = '', pen = 'M';
  values.forEach((value, i) => {
    if (value === null) { pen = 'M'; return; }
    // A single value is a dot.
    path += `${pen}${places[i].toFixed(1)} ${(height - value / most * (height - 12)).toFixed(1)}${pen === 'M' ? 'h.01' : ''}`;
    pen = 'L';
  });
  return svg('path', { d: path, class: className });
}

const short = value => value >= 100 ? number(Math.round(value)) : String(Math.round(value * 100) / 100);

/** `series`: [[name, values], ...], at most two. */
function plot(title, unit, series, terms, times) {
  const all = series.flatMap(([, values]) => values).filter(value => value !== null);
  const most = Math.max(...all, 0);
  const places = times.map(scale(times[0], times.at(-1)));
  const elections = terms.flatMap((term, i) => i > 0 && term !== terms[i - 1] && term && terms[i - 1]
    ? [mark(places[i], `Election: term ${term}`)] : []);
  const last = values => values.at(-1) ?? undefined;
  const legend = series.map(([name, values], i) =>
    make('span', { className: i ? 'second' : 'first' }, `${i ? '┅' : '━'} ${name}: ${last(values) === undefined ? '–' : short(last(values))} ${unit}`));
  return make('figure', {},
    make('figcaption', {}, make('strong', {}, title), ...legend),
    svg('svg', { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: 'none', role: 'img',
                 'aria-label': `${title}, since ${time(times[0])}, at most ${short(most)} ${unit}, ${elections.length} elections` },
      svg('line', { x1: 0, x2: width, y1: height - .5, y2: height - .5, class: 'grid' }),
      svg('line', { x1: 0, x2: width, y1: 12, y2: 12, class: 'grid' }),
      ...elections, ...series.map(([, values], i) => line(values, places, most || 1, i ? 'second' : 'first'))),
    axis(time(times[0]), `at most ${short(most)}`, time(times.at(-1))));
}

/** One mark for each term, with the last that is known of its election. */
function timeLine(events, now) {
  const elections = [...new Map(events.filter(({ event }) => event === 'election').map(event => [event.term, event])).values()];
  const times = [now, ...events.map(event => event.time_ms)];
  const from = Math.min(...times), to = Math.max(...times);
  return make('figure', {},
    make('figcaption', {}, make('strong', {}, `Elections: ${elections.length}`)),
    svg('svg', { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': 'Timeline of the elections listed below' },
      svg('line', { x1: 0, x2: width, y1: height / 2, y2: height / 2, class: 'grid', 'vector-effect': 'non-scaling-stroke' }),
      ...elections.map(({ time_ms, text }) => mark(scale(from, to)(time_ms), `${time(time_ms)}: ${text}`))),
    axis(time(from), time(to)));
}

async function showTrends() {
  const [trends, { events }] = await Promise.all([news('/_trends'), news('/_explain')]);
  fill(at('events'), events.map(({ time_ms, term, text }) => make('li', { 'data-id': time_ms },
    make('time', { dateTime: new Date(time_ms).toISOString() }, `${time(time_ms)} · term ${term} · `), text)).reverse());
  if (!trends.time_ms?.length) return;
  const draw = (title, unit, series) => plot(title, unit, series, trends.term, trends.time_ms);
  fill(at('plots'), [
    draw('Requests per second', '', [['writes', trends.writes], ['reads', trends.reads]]),
    draw('Response time', 'ms', [['writes', trends.write_ms], ['reads', trends.read_ms]]),
    draw('Log sync', 'ms', [['time', trends.sync_ms]])]);
  fill(at('elections'), [timeLine(events, trends.time_ms.at(-1))]);
}

// --- values

const utf8 = text => new TextEncoder().encode(text);
const toBase64 = bytes => btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join(''));

function fromBase64(text) {
  try {
    return Uint8Array.from(atob(text), letter => letter.charCodeAt(0));
  } catch {
    throw new Error('This value is not valid base64; correct it, or open the key again.');
  }
}

const forms = {
  text: { label: 'Value', bytes: utf8 },
  crlf: { label: 'Value (CR LF line endings)', bytes: text => utf8(text.replaceAll('\n', '\r\n')) },
  base64: { label: 'Value (binary, shown as base64)', bytes: fromBase64 },
};

/** [form, text] that give these bytes back after a stay in a text area, which knows only LF. */
function editable(bytes) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
    if (!/[\0\r]/.test(text)) return [forms.text, text];
    if (!/[\0\r\n]/.test(text.replaceAll('\r\n', ''))) return [forms.crlf, text];
  } catch { /* it is no UTF-8 */ }
  return [forms.base64, toBase64(bytes)];
}

// --- keys

const path = key => '/' + encodeURIComponent(key);
const revisionOf = response => Number(response.headers.get('ETag').match(/\d+/));

/** Whether a URL can name the key. The others need a transaction, whose guard needs the right to read. */
const fitsPath = key => !/^(\.\.?|metrics)$|^_|\0/.test(key) && path(key).length < 2000;

const transact = async content =>
  (await ask('POST', '/_txn', { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(content) })).json();

async function load(key) {
  if (fitsPath(key)) {
    const response = await ask('GET', path(key));
    return { revision: revisionOf(response), bytes: new Uint8Array(await response.arrayBuffer()) };
  }
  const { results: [found] } = await transact({ then: [{ get: key }] });
  if (!found) throw new Error('There is no such key.');
  return { revision: found.revision, bytes: found.base64 ? fromBase64(found.base64) : utf8(found.value) };
}

/** Writes the bytes, or deletes without any, if the key has that revision, or is absent without one. Returns the new revision. */
async function write({ key, revision }, bytes) {
  if (fitsPath(key)) {
    try {
      const headers = revision ? { 'If-Match': `"${revision}"` } : { 'If-None-Match': '*' };
      const response = await ask(bytes ? 'PUT' : 'DELETE', path(key), { headers, body: bytes });
      return bytes && revisionOf(response);
    } catch (error) {
      if (error.status !== 412) throw error;
    }
  } else {
    const outcome = await transact({
      if: [revision ? { key, revision } : { key, exists: false }],
      then: [bytes ? { put: key, base64: toBase64(bytes) } : { delete: key }],
    });
    if (outcome.succeeded) return outcome.revision;
  }
  throw new Error(revision ? 'Another client has changed or deleted this key, so nothing was written; copy your text and open it again.'
    : 'This key exists already, so nothing was written; open it from the list, or choose another name.');
}

/** The key, in quotes and with escapes if a part of it could not be seen. */
const visible = key => !/[\p{Cc}\p{Cf}]|^["\s]|\s$/u.test(key) ? key
  : JSON.stringify(key).replace(/[\p{Cc}\p{Cf}]/gu, letter => `\\u{${letter.codePointAt(0).toString(16)}}`);

let prefix = '', next, listDue = true;
let opened, form = forms.text, saving = false;

/** A page of keys. A response ends at a split key, so it may take several. */
async function keyPage(start, cursor, limit = keysPerPage) {
  const page = await read(`/_keys?limit=${limit}&prefix=${encodeURIComponent(start)}${cursor ? `&cursor=${cursor}` : ''}`)
    .catch(error => ({ keys: [], error }));
  if (!placement.partitions || !page.next || page.keys.length === limit) return page;
  const more = await keyPage(start, page.next, limit - page.keys.length);
  return { ...more, keys: [...page.keys, ...more.keys] };
}

/** Lists the keys, or tells in their place why not: that is no failure of a write before it. */
async function find(cursor) {
  const current = turn('list');
  listDue = false;
  if (!cursor) at('more').hidden = true;
  const page = await keyPage(prefix, cursor);
  if (!current()) return;
  const { keys, error } = page;
  const items = keys.map(({ key, key_base64 }) =>
    make('li', {}, key === undefined
      ? make('span', { className: 'quiet' }, `base64 ${key_base64} (not UTF-8, so it cannot be opened here)`)
      : make('button', { type: 'button', onclick: () => attempt(() => open(key)) }, visible(key))));
  if (error) {
    listDue = !error.status || error.status >= 500;
    items.push(make('li', { className: 'bad' },
      make('span', { role: 'alert' }, error.message + (error.status === 403 ? ' Enter a prefix that it may read.' : ''))));
  }
  if (!cursor) at('found').replaceChildren();
  at('found').append(...items);
  next = page.next;
  if (!at('found').children.length && !next) at('found').append(make('li', { className: 'quiet' }, 'No keys found.'));
  if (document.activeElement === at('more')) items[0]?.firstChild.focus();
  at('more').hidden = !next;
  markOpened();
}

function markOpened() {
  for (const button of at('found').querySelectorAll('button')) button.setAttribute('aria-current', !!opened && button.textContent === visible(opened.key));
}

/** The form is about this `{ key, revision }` now, or about a new key. */
function editing(entry, note = '') {
  opened = entry;
  say('revision', note + (entry ? `Revision ${entry.revision}. Saving fails if the key has changed since, and clears its TTL.` : 'A new key'));
  say('form', form.label);
  at('delete').disabled = !entry;
  markOpened();
}

async function open(key) {
  const current = turn('form');
  const { revision, bytes } = await load(key);
  if (!current()) return;
  [form, at('value').value] = editable(bytes);
  at('key').value = visible(key);
  editing({ key, revision });
}

function clear(note) {
  turn('form');
  at('edit').reset();
  form = forms.text;
  editing(undefined, note);
}

async function save() {
  // A double click would conflict with itself.
  if (saving) return;
  const current = turn('form');
  const entry = opened ?? { key: at('key').value };
  const text = at('value').value;
  saving = true;
  try {
    const revision = await write(entry, form.bytes(text));
    if (current()) editing({ key: entry.key, revision }, text === at('value').value ? 'Saved. ' : '');
  } finally {
    saving = false;
  }
  await find();
}

async function remove() {
  const current = turn('form');
  const entry = opened;
  if (!await sure(`Delete the key ${visible(entry.key)}?`)) return;
  await write(entry);
  if (current()) {
    clear('Deleted. ');
    at('key').focus();
  }
  await find();
}

/** Does on submit what `action` says, and stays on the page. */
const onSubmit = (id, action) => at(id).addEventListener('submit', event => {
  event.preventDefault();
  attempt(action);
});

async function useToken(token) {
  if (/[^!-~]/.test(token)) throw new Error('This token has a space or a character that a browser cannot send; copy it again.');
  sessionStorage.setItem(tokenKey, token);
  at('access').reset();
  at('access').hidden = !!token;
  at('forget').hidden = !token;
  hideTokens();
  prefix = at('prefix').value;
  await Promise.all([find(), showCluster()]);
}

onSubmit('find', () => { prefix = at('prefix').value; return find(); });
onSubmit('edit', save);
onSubmit('access', () => useToken(at('token').value.trim()));
at('forget').hidden = !sessionStorage.getItem(tokenKey);
at('forget').onclick = () => { clear(); attempt(() => useToken('')); at('token').focus(); };
at('more').onclick = () => attempt(() => find(next));
at('delete').onclick = () => attempt(remove);
at('clear').onclick = () => { clear(); at('key').focus(); };
// Another key is a new one.
at('key').addEventListener('input', () => { turn('form'); editing(); });
at('value').addEventListener('input', () => editing(opened));
at('backup').onclick = event => {
  if (!sessionStorage.getItem(tokenKey)) return;
  event.preventDefault();
  attempt(async () => {
    const response = await ask('GET', '/_backup', { signal: null });
    const link = make('a', { href: URL.createObjectURL(await response.blob()), download: 'quorate.backup' });
    link.click();
    URL.revokeObjectURL(link.href);
  });
};

// --- tokens

const grantFields = [...at('grants').querySelectorAll('textarea')];

function tokenRow(token) {
  const { name, admin } = token;
  const grants = grantFields.flatMap(field => (token[field.name] ?? []).map(grant => `${field.name} ${visible(grant) || '""'}`));
  return make('tr', { 'data-id': name },
    make('th', { scope: 'row' }, name),
    make('td', {}, make('code', {}, admin ? 'admin' : grants.join('\n'))),
    make('td', {}, make('button', { 'aria-label': `Revoke ${name}`, onclick: () => attempt(() => revoke(name)) }, 'Revoke')));
}

async function showTokens() {
  const current = turn('tokens');
  const { tokens } = await read('/_tokens');
  if (current()) fill(at('issued'), tokens.map(tokenRow));
}

function hideTokens() {
  turn('tokens');
  at('manage').open = false;
  at('issued').replaceChildren();
  at('secret').replaceChildren();
}

async function issue() {
  const grants = grantFields.map(({ name, value }) => [name, value.split('\n').filter(Boolean)]);
  const body = JSON.stringify({ name: at('token-name').value, admin: at('token-admin').checked, ...Object.fromEntries(grants) });
  const { name, token } = await (await ask('POST', '/_tokens', { body })).json();
  at('issue').reset();
  at('secret').replaceChildren(`Copy the token ${name} now; it cannot be shown again: `, make('code', {}, token));
  // The first token ends anonymous access, and the page then asks for it.
  if (sessionStorage.getItem(tokenKey)) await showTokens();
}

async function revoke(name) {
  if (!await sure(`Revoke the token ${name}? Its clients will be disconnected.`)) return;
  await ask('DELETE', `/_tokens/${encodeURIComponent(name)}`);
  await showTokens();
}

onSubmit('issue', issue);
at('manage').ontoggle = () => { if (at('manage').open) attempt(showTokens); };

// --- news

/** Calls `show` again and again while somebody looks at the page. */
async function repeat(show, every) {
  // The summary tells when the server fails, and the plots have their times.
  if (document.visibilityState === 'visible') await show().catch(console.warn);
  setTimeout(() => repeat(show, every), every);
}

document.addEventListener('visibilitychange', () => document.hidden ? document.body.classList.add('stale') : showCluster());
repeat(showCluster, clusterEvery);
repeat(showTrends, trendsEvery);
