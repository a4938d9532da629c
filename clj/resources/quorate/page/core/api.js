// Requests to the HTTP API, and the token that they carry.

import { queryString } from './route.js';

const readTimeoutMs = 10_000;
const writeTimeoutMs = 90_000; // replacing a member may take a minute

// One host may proxy several clusters, which must not be sent each other's tokens.
const tokenKey = `quorate-token ${location.pathname}`;

export const token = () => sessionStorage.getItem(tokenKey) ?? '';

/** @param {string} secret empty to sign out */
export function setToken(secret) {
  if (/[ \p{Cc}]/u.test(secret)) throw new Error('This token contains a space or an invalid character; copy it again.');
  sessionStorage.setItem(tokenKey, secret);
}

/** fetch takes a header as a string of bytes. */
const authorization = () => `Bearer ${String.fromCharCode(...new TextEncoder().encode(token()))}`;

/** @param {unknown} thrown @returns {Failure} */
export const failure = thrown => thrown instanceof Error ? thrown : new Error(String(thrown));

/** @param {Failure} error */
export const isDenied = ({ status }) => status === 401 || status === 403;

/** @param {string} method @param {string} cause */
const noAnswer = (method, cause) =>
  method === 'GET' ? cause : `${cause} The change may have been made; check before you retry.`;

/** @param {string} method @param {Response} response */
async function refusal(method, response) {
  const { status, headers } = response;
  const type = headers.get('Content-Type') ?? '';
  const message = type.includes('json') ? (await response.json()).error
    : type.includes('text/plain') && await response.text();
  const proxy = `A proxy responded with status ${status}.`;
  if (!message && status >= 500) return new Error(noAnswer(method, proxy));
  return Object.assign(new Error(message || proxy), { status });
}

/**
 * Throws a Failure unless the request succeeds. `path` is relative, so that any prefix works.
 * @param {string} method @param {string} path @param {Query} query @param {RequestOptions} options
 */
export async function request(method, path, query = {}, { headers, body, signal, timeoutMs } = {}) {
  const timeout = AbortSignal.timeout(timeoutMs ?? (method === 'GET' ? readTimeoutMs : writeTimeoutMs));
  const response = await fetch(`./${path}${queryString(query)}`, {
    method, body, cache: 'no-store',
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    headers: { Accept: 'application/json', ...token() ? { Authorization: authorization() } : {}, ...headers },
  }).catch(() => {
    throw new Error(noAnswer(method, timeout.aborted ? 'The request timed out.' : 'The connection failed.'));
  });
  if (!response.ok) throw await refusal(method, response);
  return response;
}

/**
 * @template {keyof Responses} Path
 * @param {Path | [string, Path]} path a fixed path, or the path of a queue or log and what follows it
 * @param {Query} query @param {AbortSignal} [signal] @returns {Promise<Responses[Path]>}
 */
export async function get(path, query = {}, signal) {
  return (await request('GET', [path].flat().join(''), query, { signal })).json();
}

/** @param {string} path @param {Query} query @param {object} [content] */
export async function post(path, query, content) {
  const options = content && { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(content) };
  return (await request('POST', path, query, options)).json();
}
