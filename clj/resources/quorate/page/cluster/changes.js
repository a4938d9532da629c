// Administrative requests, which may be refused as risky or continue in the background.

import { failure, request } from '../core/api.js';
import { confirm } from '../ui/dialog.js';

/**
 * Returns the message for the user. If the server objects but could be forced, asks the user again.
 * @param {string} method @param {string} path @param {Query} query @param {string} done
 * @returns {Promise<string | undefined>}
 */
export async function change(method, path, query, done) {
  try {
    const { status } = await request(method, path, query);
    return status === 202 ? 'Partitions are moving. Keep their servers running until they have finished.' : done;
  } catch (thrown) {
    const { status, message } = failure(thrown);
    if (status !== 409 || query.force || !message.includes('force=true')) throw thrown;
    const forced = await confirm('The server advises against this', message.replace(/add \?force=true/, 'continue'),
      'Continue anyway');
    return forced ? change(method, path, { ...query, force: true }, done) : undefined;
  }
}
