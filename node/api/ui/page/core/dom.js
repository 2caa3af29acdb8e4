/**
 * Creates DOM elements. User data becomes text and never markup: nothing here parses HTML, and the Content Security Policy
 * would stop it.
 */

/** @typedef {Node | string | number | null | undefined | false | Child[]} Child Content of an element; null, undefined and false are left out. */

/**
 * Attributes and listeners. `undefined` and `null` remove an attribute; `style` is an object with CSS property names.
 * @typedef {{ [K in keyof HTMLElementEventMap as `on${K}`]?: (event: HTMLElementEventMap[K]) => unknown } & { style?: Record<string, string | number> } & Record<string, unknown>} Props
 */

/** @template {string} Tag @typedef {Tag extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[Tag] : HTMLElement} Named */

/** Allowed link targets: this page or an HTTP(S) URL, never a script. */
const LINK = /^(https?:\/\/|[?#.])/i;

/**
 * @template {Element} E
 * @param {E} element
 * @param {Props} props
 * @returns {E}
 */
export function set(element, props) {
  for (const [name, value] of Object.entries(props)) {
    if (typeof value === 'function') element.addEventListener(name.slice(2), /** @type {EventListener} */ (value));
    else if (name === 'style') for (const part of Object.entries(value ?? {})) /** @type {any} */ (element).style.setProperty(...part);
    else if (value === undefined || value === null || (name === 'href' && !LINK.test(String(value)))) element.removeAttribute(name);
    else if (typeof value === 'boolean' && name in element) Object.assign(element, { [name]: value });
    else element.setAttribute(name, String(value));
  }
  return element;
}

/**
 * @param {(name: string) => Element} create
 * @param {string} tag
 * @param {any[]} rest
 * @returns {any}
 */
function made(create, tag, [first, ...children]) {
  const [name = '', ...classes] = tag.split('.');
  const element = create(name);
  element.classList.add(...classes.filter(Boolean));
  const isProps = first?.constructor === Object;
  if (isProps) set(element, first);
  return replace(element, isProps ? null : first, children);
}

/**
 * An element of HTML with its classes, attributes if there are any, and children: `el('a.id', { href, onclick }, 'text')`.
 * @template {string} T
 * @param {T} tag
 * @param {...(Props | Child)} rest
 * @returns {Named<T extends `${infer Name}.${string}` ? Name : T>}
 */
export const el = (tag, ...rest) => made((name) => document.createElement(name), tag, rest);

/** An element of SVG. @type {(tag: string, ...rest: (Props | Child)[]) => Element} */
export const svg = (tag, ...rest) => made((name) => document.createElementNS('http://www.w3.org/2000/svg', name), tag, rest);

/**
 * @param {Child} text
 * @param {(event: MouseEvent) => unknown} onclick
 * @param {Props} [props]
 */
export const button = (text, onclick, props) => el('button', { type: 'button', onclick, ...props }, text);

/** @param {() => unknown} close */
export const closeButton = (close) => button('✕', close, { class: 'close', 'aria-label': 'Close' });

/**
 * Replaces the children of `parent`.
 * @template {Element} E
 * @param {E} parent
 * @param {...Child} children
 * @returns {E}
 */
export function replace(parent, ...children) {
  /** @type {any[]} */
  const all = children.flat(9);
  const fragment = document.createDocumentFragment();
  for (const child of all) if ((child ?? false) !== false) fragment.append(child);
  parent.replaceChildren(fragment);
  return parent;
}

/**
 * A table of plain rows, each headed by its first cell.
 * @param {string} name its class
 * @param {Record<string, string>} heads with the class of their column: `{ Caller: '', Calls: 'number' }`
 * @param {Child[][]} rows
 */
export function table(name, heads, rows) {
  const classes = Object.values(heads);
  const element = el(
    `table.${name}`,
    el(
      'thead',
      el(
        'tr',
        Object.keys(heads).map((text, at) => el(`th.${classes[at]}`, { scope: 'col' }, text)),
      ),
    ),
    el(
      'tbody',
      rows.map((row) =>
        el(
          'tr',
          row.map((cell, at) => (at === 0 ? el('th', { scope: 'row' }, cell) : el(`td.${classes[at]}`, cell))),
        ),
      ),
    ),
  );
  return el('div.table-scroll', element);
}

/** Whether a modifier key is held, which makes the event a browser command. @param {KeyboardEvent | MouseEvent} event */
export const hasModifier = ({ ctrlKey, metaKey, altKey }) => ctrlKey || metaKey || altKey;
