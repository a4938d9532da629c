// Builds and updates elements. Strings only ever become text nodes.

/** @param {string} id */
export const byId = id => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {Content} content @returns {Node[]} */
function nodes(content) {
  if (Array.isArray(content)) return content.flatMap(nodes);
  if (content instanceof Node) return [content];
  return content || content === 0 ? [new Text(String(content))] : [];
}

/**
 * Creates an element. Functions become event handlers; false and undefined attributes are left out.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Attributes} attributes @param {Content[]} content
 */
export function h(tag, attributes = {}, ...content) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Object.assign(element, { [name]: value });
    else if (value !== false && value !== undefined) element.setAttribute(name, String(value));
  }
  element.append(...nodes(content));
  return element;
}

/** `data-id` keeps a button from turning into that of another row or action. @param {Node} node */
const identity = node => `${node.nodeName} ${node instanceof HTMLElement ? node.dataset.id : ''}`;

/** @param {Node} node @param {Node} wanted */
function update(node, wanted) {
  if (node instanceof HTMLElement && wanted instanceof HTMLElement) {
    // The user decides which details are open.
    for (const name of node.getAttributeNames()) {
      if (name !== 'open' && !wanted.hasAttribute(name)) node.removeAttribute(name);
    }
    for (const { name, value } of wanted.attributes) {
      if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    node.onclick = wanted.onclick;
    if (node instanceof HTMLInputElement && wanted instanceof HTMLInputElement) {
      node.checked = wanted.checked;
      node.indeterminate = wanted.indeterminate;
    }
    patch(node, [...wanted.childNodes]);
  } else if (node.nodeValue !== wanted.nodeValue) {
    node.nodeValue = wanted.nodeValue;
  }
  return node;
}

/**
 * Gives `parent` this content, touching only what differs, so that focus and selection survive live updates.
 * Of the event handlers it updates only `onclick`: build forms once.
 * @param {Node} parent @param {Content[]} content
 */
export function patch(parent, ...content) {
  const spare = [...parent.childNodes];
  const children = nodes(content).map(wanted => {
    const index = spare.findIndex(node => identity(node) === identity(wanted));
    return index < 0 ? wanted : update(spare.splice(index, 1)[0], wanted);
  });
  for (const node of spare) node.remove();
  const focused = document.activeElement;
  children.forEach((node, index) => {
    if (parent.childNodes[index] !== node) parent.insertBefore(node, parent.childNodes[index] ?? null);
  });
  // A row loses the focus when it moves.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}
