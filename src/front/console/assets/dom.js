// Builds and updates DOM nodes. All text on the page passes through `nodes`, and nothing here parses HTML.

const SVG_TAGS = new Set(['svg', 'path']);
const HANDLERS = ['onclick', 'onchange', 'onsubmit', 'onpointermove', 'onpointerdown', 'onpointerleave', 'onkeydown', 'onblur'];
/** Control characters other than tab and line feed, and the invisible ones that can hide or reorder text. */
const INVISIBLE = /(?![\t\n])[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu;

/** Converts content to nodes. Invisible characters become escapes. @param {Child} child @returns {Node[]} */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child instanceof Node) return [child];
  if (child === null || child === undefined || child === false || child === '') return [];
  const text = String(child).replaceAll('\r\n', '\n');
  return [new Text(text.replace(INVISIBLE, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`))];
}

/**
 * Creates an element. Functions and `checked` are set as properties, and other values as attributes.
 * @param {string} selector a tag and its classes, such as `div.card`
 * @param {Record<string, string | number | boolean | null | undefined | ((event: any) => unknown)>} attributes
 * @param {Child[]} children
 */
export function h(selector, attributes = {}, ...children) {
  const [tag, ...classes] = selector.split('.');
  const element = SVG_TAGS.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  if (classes.length) element.setAttribute('class', classes.join(' '));
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function' || name === 'checked') Reflect.set(element, name, value);
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, value === true ? '' : String(value));
  }
  for (const node of nodes(children)) element.append(node);
  return /** @type {HTMLElement} */ (element);
}

/**
 * Gives `parent` this content by changing its nodes in place, so that a refresh keeps the focus, the text selection and
 * the scroll positions.
 * @param {Element} parent @param {Child[]} children
 */
export function patch(parent, ...children) {
  const [current, wanted] = [[...parent.childNodes], nodes(children)];
  wanted.forEach((node, index) => {
    const old = current[index];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (old instanceof Element && node instanceof Element) update(old, node);
    else if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
  });
  for (const old of current.slice(wanted.length)) old.remove();
}

/** @param {Element} old @param {Element} wanted */
function update(old, wanted) {
  // When rows move, a button gets another row's action, and Enter must not start that.
  if (old instanceof HTMLButtonElement && old.ariaLabel !== wanted.ariaLabel) old.blur();
  for (const name of old.getAttributeNames()) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of [...HANDLERS, 'checked']) if (name in wanted) Reflect.set(old, name, Reflect.get(wanted, name));
  patch(old, [...wanted.childNodes]);
}
