// Builds and updates elements. Strings only ever become text nodes.

export const byId = id => document.getElementById(id);

const present = children => children.flat(9).filter(child => child || child === 0);

/** h('a.chip', {href}, ...children). Attributes are optional; false and null are left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const element = ['svg', 'path'].includes(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  element.classList.add(...classes);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element[name] = value;
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  element.append(...present(children));
  return element;
}

/** Makes an element's content equal to `children` in place, so that focus and selection survive. */
export function patch(parent, ...children) {
  const nodes = present(children).map(child => (child instanceof Node ? child : new Text(child)));
  nodes.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (old instanceof Element) patchElement(old, node);
    else if (old.data !== node.data) old.data = node.data;
  });
  while (parent.childNodes.length > nodes.length) parent.lastChild.remove();
}

function patchElement(old, fresh) {
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes)
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  old.onclick = fresh.onclick;
  old.onpointermove = fresh.onpointermove;
  old.onpointerleave = fresh.onpointerleave;
  patch(old, [...fresh.childNodes]);
}

let frameRequest, scrollTimer;

/** Work that can wait does so while this holds; a redraw follows. */
export const isScrolling = () => !!scrollTimer;

addEventListener('scroll', () => {
  clearTimeout(scrollTimer);
  scrollTimer = setTimeout(() => {
    scrollTimer = 0;
    redraw();
  }, 120);
  redraw();
});

/** Has the page drawn again before the next frame. */
export function redraw() {
  frameRequest ||= requestAnimationFrame(() => {
    frameRequest = 0;
    dispatchEvent(new Event('draw'));
  });
}

/**
 * Returns show(key, create), which keeps one component in `parent` for as long as the key stays the same.
 * create(signal) returns {nodes, draw}; the signal is aborted when the component is replaced.
 */
export function slot(parent) {
  let shown, controller, component;
  return (key, create) => {
    if (!component || key !== shown) {
      shown = key;
      controller?.abort();
      controller = new AbortController();
      component = create(controller.signal);
      parent.replaceChildren(...present(component.nodes));
    }
    component.draw?.();
  };
}

/** A component that is a function of the model. */
export function derived(render) {
  const element = h('div');
  return { nodes: [element], draw: () => patch(element, render()) };
}

/** One component from components and fixed nodes. */
export function compose(...parts) {
  parts = present(parts);
  return { nodes: parts.map(part => part.nodes ?? part), draw: () => parts.forEach(part => part.draw?.()) };
}
