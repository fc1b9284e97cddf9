// This module builds and updates elements. Strings only ever become text nodes and attribute
// values, so data cannot be taken for markup.

const svgTags = new Set(["svg", "path", "line"]);

// hidden matches the characters that are invisible, or that move other characters: controls, line
// breaks, bidirectional overrides and zero-width characters.
const hidden = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const hiddenInName = new RegExp(`(${hidden.source}|^ | $)`, "u");
const escapes = { "\n": "\\n", "\r": "\\r", "\t": "\\t", " ": "␣" };

function escape(c) {
  return escapes[c] ?? `\\u{${c.codePointAt(0).toString(16).toUpperCase()}}`;
}

// visible returns text with escape sequences in place of its hidden characters.
export function visible(text) {
  return String(text).replace(hidden, escape);
}

// h returns a new element. The tag may have classes, as in "div.card.wide". Attributes that are
// null, undefined or false are omitted, as are such children. An attribute whose name begins with
// "on" is an event handler, and "key" identifies the element among its siblings for patch.
export function h(tag, attributes, ...children) {
  if (attributes?.constructor !== Object) {
    return h(tag, {}, attributes, ...children);
  }
  const [name, ...classes] = tag.split(".");
  const element = svgTags.has(name)
    ? document.createElementNS("http://www.w3.org/2000/svg", name)
    : document.createElement(name);
  element.handlers = [];
  for (const [key, value] of Object.entries(attributes)) {
    if (value == null || value === false) {
      continue;
    } else if (key === "key") {
      element.key = value;
    } else if (key.startsWith("on")) {
      element[key] = value;
      element.handlers.push(key);
    } else {
      setAttribute(element, key, value === true ? "" : visible(value));
    }
  }
  element.classList.add(...classes);
  element.append(...nodes(children));
  return element;
}

function nodes(children) {
  return children
    .flat(Infinity)
    .filter((child) => child != null && child !== false && child !== "")
    .map((child) => (child instanceof Node ? child : document.createTextNode(visible(child))));
}

function setAttribute(element, name, value) {
  if (name === "style") {
    element.style.cssText = value; // The Content-Security-Policy forbids setting the attribute.
  } else {
    element.setAttribute(name, value);
  }
}

// name returns an element for text that a user has chosen, such as a file name. It marks the escape
// sequences, so that they differ from the same characters in another name, and keeps right-to-left
// text from reordering its neighbors or the components of a path.
export function name(text) {
  const marked = (component) =>
    component.split(hiddenInName).map((part, i) => (i % 2 ? h("span.escape", escape(part)) : part));
  return h("span.name", text.split("/").map((c, i) => [i > 0 && "/", h("bdi", { dir: "ltr" }, marked(c))]));
}

// patch makes the children of parent equal to the given new ones. It changes existing elements
// where it can, so that the focus, the selection and typed text survive a refresh.
export function patch(parent, ...children) {
  const wanted = nodes(children);
  const keys = new Set(wanted.map((node) => node.key));
  const keyed = new Map();
  for (const old of [...parent.childNodes].filter((node) => node.key !== undefined)) {
    if (keys.has(old.key)) {
      keyed.set(old.key, old);
    } else {
      old.remove();
    }
  }
  let next = parent.firstChild;
  for (const node of wanted) {
    const old = node.key !== undefined ? keyed.get(node.key) : next?.key === undefined ? next : null;
    keyed.delete(node.key);
    const kept = old?.nodeName === node.nodeName ? update(old, node) : node;
    if (kept === next) {
      next = next.nextSibling;
    } else if (old && old === next) {
      next = next.nextSibling;
      old.replaceWith(kept);
    } else {
      parent.insertBefore(kept, next);
    }
  }
  while (next) {
    const unwanted = next;
    next = next.nextSibling;
    unwanted.remove();
  }
}

function update(old, node) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== node.data) old.data = node.data;
    return old;
  }
  for (const attribute of old.getAttributeNames()) {
    if (!node.hasAttribute(attribute)) old.removeAttribute(attribute);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  for (const handler of [...old.handlers, ...node.handlers]) {
    old[handler] = node[handler];
  }
  old.handlers = node.handlers;
  patch(old, ...node.childNodes);
  return old;
}
