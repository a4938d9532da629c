// Pretty-prints JSON and EDN. Only the whitespace between tokens changes: parsing them into JavaScript values would
// round big numbers and lose duplicate keys, tags and escapes.

const width = 64;
const lengthMax = 200_000;
const depthMax = 40;

const patterns = {
  json: /"(?:[^"\\]|\\.)*"|[[\]{}]|[^\s"[\]{},:]+/gs,
  edn: /"(?:[^"\\]|\\.)*"|[[\]{}()]|(?:\\.|[^ \t\r\n,"[\]{}();\\])+|[";\\]/gs,
};

/** @type {Map<string, string>} */
const closers = new Map([['[', ']'], ['{', '}'], ['(', ')']]);

/** @typedef {{ head: string, items: Form[], tail: string }} Form An atom has only a head. */

/** @param {string} text @param {Syntax} syntax */
export const tokens = (text, syntax) => [...text.matchAll(patterns[syntax])];

/** The forms in `text`; undefined if it is unbalanced or has comments. @param {string} text @param {Syntax} syntax */
function parse(text, syntax) {
  /** @type {Form[]} */
  const stack = [{ head: '', items: [], tail: '' }];
  let tags = '';
  for (const { 0: token, index } of tokens(text, syntax)) {
    if (/^[";\\]$/.test(token) || stack.length > depthMax) return undefined;
    if (/^[\]})]/.test(token)) {
      if (tags || stack.pop()?.tail !== token) return undefined;
    } else if (/^#(?!#)|^\^|#$/.test(token)) {
      // A space after `#` or `#:ns` would change the meaning.
      tags += token + (/[ \t\r\n,]/.test(text.charAt(index + token.length)) ? ' ' : '');
    } else {
      const form = { head: tags + token, items: [], tail: closers.get(token) ?? '' };
      stack[stack.length - 1].items.push(form);
      if (form.tail) stack.push(form);
      tags = '';
    }
  }
  return stack.length === 1 && !tags ? stack[0].items : undefined;
}

/** @param {Form} form @param {Syntax} syntax @returns {string} */
function layout({ head, items, tail }, syntax) {
  if (!items.length) return head + tail;
  const json = syntax === 'json';
  const isMap = tail === '}' && !head.endsWith('#{');
  const parts = items.map(item => layout(item, syntax));
  const entries = isMap ? parts.flatMap((_, i) => i % 2 ? [] : parts.slice(i, i + 2).join(json ? ': ' : ' ')) : parts;
  const line = head + entries.join(json || isMap ? ', ' : ' ') + tail;
  if (line.length <= width && !line.includes('\0')) return line;
  // NUL stands for our own line breaks, so that indenting leaves those inside strings alone.
  if (json) return `${head}${`\0${entries.join(',\0')}`.replaceAll('\0', '\0  ')}\0${tail}`;
  const broken = isMap ? parts.map((part, i) => i % 2 ? (part.includes('\0') ? '\0' : ' ') + part : `\0${part}`)
    : parts.map(part => `\0${part}`);
  return head + broken.join('').slice(1).replaceAll('\0', `\0${' '.repeat(Math.min(head.length, 24))}`) + tail;
}

/** Whether `text` is a JSON object or array. @param {string} text */
export function isJson(text) {
  try {
    return /^\s*[[{]/.test(text) && !!JSON.parse(text);
  } catch {
    return false;
  }
}

/** Returns `text` itself if it is malformed or huge. @param {string} text @param {Syntax} syntax */
export function pretty(text, syntax) {
  if (text.length > lengthMax || text.includes('\0') || (syntax === 'json' && !isJson(text))) return text;
  return parse(text, syntax)?.map(form => layout(form, syntax)).join('\n').replaceAll('\0', '\n') ?? text;
}
