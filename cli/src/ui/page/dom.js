// Describes elements as values, and changes the document to match them.
//
// Strings become text nodes and nothing parses markup, so names, labels and logs stay text. Elements that are still
// wanted are kept, so focus, selection and scroll positions survive an update.

const SVG_TAGS = new Set(['svg', 'g', 'path', 'title']);

/** @type {WeakMap<Node, View>} */
const drawn = new WeakMap();

/**
 * Describes an element. `props` are attributes, except for `key` (its identity among its siblings), `value`, `style`
 * and handlers such as `onclick`.
 * @param {string} selector A tag and classes: `td.number`.
 * @param {Props} props
 * @param {...(Child | Child[])} children
 * @returns {View}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split('.');
  if (props.class) classes.push(String(props.class));
  return { tag, props: { ...props, class: classes.join(' ') || undefined }, children: present(children.flat()) };
}

/**
 * Makes `children` the content of `parent`.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, children) {
  const focused = document.activeElement;
  patchChildren(parent, present(children));
  // An element loses the focus when it moves among its siblings.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/** @param {Child[]} children */
function present(children) {
  return children
    .filter((child) => child !== false && child !== undefined && child !== '')
    .map((child) => (typeof child === 'object' ? child : String(child)));
}

/** @param {View | string | undefined} view */
function identity(view) {
  if (typeof view !== 'object') return '';
  return view.props.key === undefined ? `${view.tag}.${view.props.class}` : `${view.tag}#${view.props.key}`;
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} children
 */
function patchChildren(parent, children) {
  /** @type {Map<string, ChildNode[]>} */
  const spare = new Map();
  for (let node = parent.lastChild; node; node = node.previousSibling) {
    const id = identity(drawn.get(node));
    if (!spare.get(id)?.push(node)) spare.set(id, [node]);
  }
  const nodes = children.map((child) => patch(spare.get(identity(child))?.pop() ?? create(child), child));
  for (const node of [...spare.values()].flat()) node.remove();

  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {View | string} view */
function create(view) {
  if (typeof view === 'string') return document.createTextNode(view);
  if (SVG_TAGS.has(view.tag)) return document.createElementNS('http://www.w3.org/2000/svg', view.tag);
  return document.createElement(view.tag);
}

/**
 * @param {ChildNode} node
 * @param {View | string} view
 */
function patch(node, view) {
  const before = drawn.get(node);
  if (typeof view === 'string') {
    if (node.nodeValue !== view) node.nodeValue = view;
  } else if (view !== before) {
    const element = /** @type {HTMLElement} */ (node);
    for (const name of Object.keys({ ...before?.props, ...view.props })) {
      if (before?.props[name] !== view.props[name]) setProp(element, name, view.props[name]);
    }
    patchChildren(element, view.children);
    drawn.set(node, view);
  }
  return node;
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {Props[string]} value
 */
function setProp(element, name, value) {
  if (name === 'key') return;
  if (name === 'value' || name.startsWith('on')) Reflect.set(element, name, value ?? null);
  // The content security policy forbids the attribute, but not the object model.
  else if (name === 'style') element.style.cssText = String(value ?? '');
  else if (value === undefined || value === false) element.removeAttribute(name);
  else element.setAttribute(name, String(value));
}
