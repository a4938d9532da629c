// The console's URLs. They live in the fragment, because every path is a key and the prefix is unknown.

/** A query string with its `?`, without the empty parameters. @param {Query} parameters */
export function queryString(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== '');
  return given.length ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : '';
}

/** @param {string} view @param {Query} parameters */
export const href = (view, parameters = {}) => `#/${view}${queryString(parameters)}`;

export function currentRoute() {
  const [, view, query] = /^#\/([^?]*)(.*)$/.exec(location.hash) ?? [];
  return { view: view || 'overview', parameters: new URLSearchParams(query), url: location.href };
}
