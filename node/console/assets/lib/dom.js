// A view is a function that describes elements with `h`. Each redraw compares that description with the last one and changes only
// what differs, so focus, selection, scrolling, open details and typed text outlive a refresh. No string ever becomes markup.

/**
 * @typedef {Description | string | number | false | null | undefined | Children} Child
 * @typedef {{ readonly [index: number]: Child, readonly length: number, readonly flat: unknown }} Children
 * @typedef {{ type: string | Setup<never>, props: Record<string, unknown>, children: Child }} Description
 * @typedef {{ id: string, description: Description, node: Element | Text, children: Mounted[], instance?: Instance }} Mounted
 * @typedef {{ view: (props: never) => Description, life: AbortController }} Instance
 */

/**
 * @template P
 * @typedef {(signal: AbortSignal) => (props: P) => Description} Setup
 */

/**
 * Attributes by their names in HTML, and handlers such as `onclick`.
 * @template {Element} E
 * @typedef {{ [K in keyof HTMLElementEventMap as `on${K}`]?:
 *     ((event: HTMLElementEventMap[K] & { currentTarget: E }) => unknown) | undefined }
 *   & { key?: string | number | undefined, style?: Record<string, string | undefined>, ref?: (element: E) => void }
 *   & Record<string, unknown>} Props
 */

const SVG = "http://www.w3.org/2000/svg";
const TEXT = "#text";
/** What the user changes too. These are set only when the view's value changes. */
const PROPERTIES = new Set(["value", "checked", "selected"]);
/** Too frequent to redraw for. */
const QUIET_EVENTS = new Set(["pointermove", "scroll"]);

/** @type {WeakMap<EventTarget, Record<string, unknown>>} */
const propsOf = new WeakMap();
/** @type {(() => void) | undefined} */
let draw;
let isDue = false;

/**
 * Describes an element of HTML or SVG. Items of a list that can change need a `key`.
 * @template {keyof HTMLElementTagNameMap | keyof SVGElementTagNameMap} T
 * @param {T} tag
 * @param {Props<T extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[T] : SVGElement> | null} [props]
 * @param {Child[]} children
 * @returns {Description}
 */
export function h(tag, props, ...children) {
  return { type: tag, props: props ?? {}, children };
}

/**
 * Makes a part with a state of its own. `setup` runs once for each place in which it is shown, with a signal that ends with it.
 * @template {object} P
 * @param {Setup<P>} setup
 * @returns {(props: P & { key?: string }) => Description}
 */
export function component(setup) {
  return (props) => ({ type: setup, props, children: null });
}

/** Shows a view in an element, now and at each redraw. @param {Element} root @param {() => Child} view */
export function mount(root, view) {
  /** @type {Mounted[]} */
  let mounted = [];
  draw = () => {
    mounted = patchChildren(root, mounted, view());
  };
  draw();
}

/** Draws again soon. That happens by itself after a handler, after the promise that it returns, and after a poll. */
export function redraw() {
  if (isDue) return;
  isDue = true;
  queueMicrotask(() => {
    isDue = false;
    draw?.();
  });
}

/** Resolves once all changes so far are on the page, for example to move the focus there. */
export async function drawn() {
  redraw();
  await Promise.resolve();
}

/** Joins the names of classes that apply. @param {(string | false | undefined)[]} names */
export function classes(...names) {
  return names.filter(Boolean).join(" ");
}

/**
 * Lists children by their identity: the key, or else the position. What is left out keeps its position, so that a notice that
 * appears does not shift its siblings.
 * @param {Child} child @param {string} path @param {number} index @param {Map<string, Description>} found
 */
function flatten(child, path, index, found) {
  if (child === false || child === null || child === undefined || child === "") return;
  if (typeof child !== "object") {
    found.set(`${path}.${index}`, { type: TEXT, props: {}, children: String(child) });
  } else if ("type" in child) {
    const key = /** @type {string | number | undefined} */ (child.props["key"]);
    const id = key === undefined ? undefined : `${path}:${key}`;
    found.set(id === undefined || found.has(id) ? `${path}.${index}` : id, child);
  } else {
    for (let at = 0; at < child.length; at++) flatten(child[at], `${path}.${index}`, at, found);
  }
}

/** @param {Element} parent @param {Mounted[]} before @param {Child} children @returns {Mounted[]} */
function patchChildren(parent, before, children) {
  /** @type {Map<string, Description>} */
  const wanted = new Map();
  flatten(children, "", 0, wanted);
  /** @type {Map<string, Mounted>} */
  const kept = new Map();
  for (const old of before) {
    if (wanted.get(old.id)?.type === old.description.type) {
      kept.set(old.id, old);
    } else {
      end(old);
      old.node.remove();
    }
  }
  const after = [...wanted].map(([id, description]) => patch(parent, id, kept.get(id), description));
  arrange(parent, after);
  return after;
}

/** Puts nodes in order. Moving one would drop its focus and selection, so the others move around it. @param {Element} parent @param {Mounted[]} children */
function arrange(parent, children) {
  let next = parent.firstChild;
  for (const { node } of children) {
    if (node === next || (node.parentNode === parent && isInUse(node))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Node} node */
function isInUse(node) {
  return node.contains(document.activeElement) || node.contains(getSelection()?.anchorNode ?? null);
}

/** @param {Element} parent @param {string} id @param {Mounted | undefined} old @param {Description} description @returns {Mounted} */
function patch(parent, id, old, description) {
  const { type, props, children } = description;
  if (typeof type !== "string") return patchComponent(parent, id, old, description, type);
  if (type === TEXT) {
    const text = /** @type {string} */ (children);
    const node = old?.node ?? document.createTextNode(text);
    if (node.nodeValue !== text) node.nodeValue = text;
    return { id, description, node, children: [] };
  }
  const isSvg = type === "svg" || parent.namespaceURI === SVG;
  const node = /** @type {HTMLElement | SVGElement} */ (
    old?.node ?? (isSvg ? document.createElementNS(SVG, type) : document.createElement(type))
  );
  // Children come first, since a select takes only the value of an option that it has.
  const mounted = { id, description, node, children: patchChildren(node, old?.children ?? [], children) };
  const previous = old?.description.props ?? {};
  for (const name of Object.keys({ ...previous, ...props })) {
    if (props[name] !== previous[name]) setProp(node, name, props[name], previous[name]);
  }
  propsOf.set(node, props);
  if (!old) /** @type {((element: Element) => void) | undefined} */ (props["ref"])?.(node);
  return mounted;
}

/**
 * @param {Element} parent @param {string} id @param {Mounted | undefined} old @param {Description} description
 * @param {Setup<never>} setup
 * @returns {Mounted}
 */
function patchComponent(parent, id, old, description, setup) {
  const life = old?.instance?.life ?? new AbortController();
  const instance = old?.instance ?? { view: setup(life.signal), life };
  const root = instance.view(/** @type {never} */ (description.props));
  const before = old?.children[0];
  const isSame = before?.description.type === root.type;
  const inner = patch(parent, id, isSame ? before : undefined, root);
  if (before && !isSame) {
    end(before);
    before.node.replaceWith(inner.node);
  }
  return { id, description, node: inner.node, children: [inner], instance };
}

/** @param {Mounted} mounted */
function end(mounted) {
  mounted.instance?.life.abort();
  propsOf.delete(mounted.node);
  mounted.children.forEach(end);
}

/** @param {HTMLElement | SVGElement} node @param {string} name @param {unknown} value @param {unknown} previous */
function setProp(node, name, value, previous) {
  if (name === "key" || name === "ref") return;
  if (name.startsWith("on")) {
    node.addEventListener(name.slice(2), dispatch);
  } else if (name === "style") {
    const style = /** @type {Record<string, string>} */ (value ?? {});
    for (const key of Object.keys({ .../** @type {object} */ (previous), ...style }))
      node.style.setProperty(key, style[key] ?? "");
  } else if (PROPERTIES.has(name)) {
    // Setting the same text again would move the caret.
    if (Reflect.get(node, name) !== value || node instanceof HTMLOptionElement) Reflect.set(node, name, value ?? "");
  } else if (
    typeof value === "string" ||
    typeof value === "number" ||
    (typeof value === "boolean" && name.startsWith("aria-"))
  ) {
    node.setAttribute(name, String(value));
  } else {
    node.toggleAttribute(name, value === true);
  }
}

/** @param {Event} event */
function dispatch(event) {
  const props = event.currentTarget ? propsOf.get(event.currentTarget) : undefined;
  const handler = /** @type {((event: Event) => unknown) | undefined} */ (props?.[`on${event.type}`]);
  if (!handler) return;
  const result = handler(event);
  if (!QUIET_EVENTS.has(event.type)) redraw();
  if (result instanceof Promise) void result.finally(redraw);
}
