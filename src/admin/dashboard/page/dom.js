// Describes the page as values, and changes only the elements that differ. So focus, selection and scroll positions
// survive each update. Strings become text nodes and attribute values, never markup.

const SVG_TAGS = new Set(["svg", "path", "line"]);

/** @type {WeakMap<Node, View>} */
const shown = new WeakMap();
let draw = () => {};

/**
 * Sets the function that draws the whole page.
 * @param {() => void} drawPage
 */
export function onRedraw(drawPage) {
  draw = drawPage;
}

/** Draws the page again, after its state has changed. */
export function redraw() {
  draw();
}

/**
 * Describes an element. Classes may follow the tag, as in "div.card.wide".
 * @param {string} selector
 * @param {Props} props
 * @param {...Child} children
 * @returns {View}
 */
export function h(selector, props, ...children) {
  const [tag = "div", ...classes] = selector.split(".");
  return { tag, props: { class: classes.join(" ") || null, ...props }, children: flatten(children) };
}

/**
 * @param {Child} child
 * @returns {(View | string)[]}
 */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  return child ? [child] : [];
}

/**
 * Makes the children of `parent` match `children`.
 * @param {Element} parent
 * @param {Child} children
 */
export function render(parent, children) {
  const views = flatten(children);
  const keys = new Set(views.map((view) => (typeof view === "string" ? undefined : view.props.key)));
  for (const old of [...parent.childNodes]) {
    const key = shown.get(old)?.props.key;
    if (key !== undefined && !keys.has(key)) old.remove();
  }
  let next = parent.firstChild;
  for (const view of views) {
    const node = findReusable(next, view) ?? create(view);
    if (typeof view !== "string") update(/** @type {HTMLElement} */ (node), view);
    else if (node.nodeValue !== view) node.nodeValue = view;
    // A new element is inserted with its attributes, or `autofocus` would have no effect.
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
  while (next) {
    const surplus = next;
    next = next.nextSibling;
    surplus.remove();
  }
}

/**
 * Returns the first node from `first` on that can show `view`.
 * @param {ChildNode | null} first
 * @param {View | string} view
 * @returns {ChildNode | null}
 */
function findReusable(first, view) {
  if (typeof view === "string") return first instanceof Text ? first : null;
  for (let node = first; node; node = node.nextSibling) {
    const old = shown.get(node);
    if (old?.tag === view.tag && old.props.key === view.props.key) return node;
  }
  return null;
}

/**
 * @param {View | string} view
 * @returns {ChildNode}
 */
function create(view) {
  if (typeof view === "string") return document.createTextNode(view);
  if (SVG_TAGS.has(view.tag)) return document.createElementNS("http://www.w3.org/2000/svg", view.tag);
  return document.createElement(view.tag);
}

/**
 * @param {HTMLElement} element
 * @param {View} view
 */
function update(element, view) {
  const old = shown.get(element)?.props ?? {};
  shown.set(element, view);
  const { style = {}, on = {}, after } = view.props;
  for (const name of Object.keys({ ...old, ...view.props })) {
    const value = view.props[name];
    if (["key", "style", "on", "after"].includes(name) || value === old[name]) continue;
    if (value === undefined || value === null || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const name of Object.keys({ ...old.style, ...style })) element.style.setProperty(name, style[name] ?? null);
  for (const name of Object.keys({ ...old.on, ...on })) Reflect.set(element, `on${name}`, Reflect.get(on, name));
  render(element, view.children);
  after?.(element);
}
