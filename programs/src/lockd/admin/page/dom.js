// Builds and updates elements. All text goes through textContent, as names and values come from
// clients.

const LISTED_NAME = 100; // characters of a name or key in a table; its tooltip has all

const byId = (id) => document.getElementById(id);

// As `lockc` does: invisible characters could hide or reorder the text around them.
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const escaped = (text) => String(text).replace(
  /[\p{C}\p{Zl}\p{Zp}]/gu,
  (it) => ESCAPES[it] ?? `\\u{${it.codePointAt(0).toString(16)}}`,
);

// An element with a name. A long one loses its middle, as names differ at either end.
const named = (tag, name) => {
  const made = document.createElement(tag);
  const characters = [...escaped(name)];
  if (characters.length > LISTED_NAME) {
    made.title = escaped(name);
    characters.splice(LISTED_NAME / 2, characters.length - LISTED_NAME, "…");
  }
  // A narrow column breaks a name after a slash, rather than within a word.
  for (const part of characters.join("").split(/(?<=\/)/)) {
    made.append(part, document.createElement("wbr"));
  }
  return made;
};

// A sentence of the servers, which put commands between backticks.
const prose = (text) => {
  const made = document.createElement("span");
  made.append(...escaped(text).split(/`([^`]+)`/).map((part, index) => (
    index % 2 ? Object.assign(document.createElement("code"), { textContent: part }) : part
  )));
  return made;
};

const cell = (content, header) => {
  const made = document.createElement(header ? "th" : "td");
  if (header) made.scope = "row";
  if (content instanceof Node) made.append(content);
  else made.textContent = escaped(content ?? "-");
  return made;
};

const row = (cells, state) => {
  const made = document.createElement("tr");
  if (state) made.dataset.state = state;
  made.append(...cells.map((content, index) => cell(content, index === 0)));
  return made;
};

// Gives a row the key by which `reconcile` knows it when its cells change.
const keyed = (key, made) => Object.assign(made, { key });
const keyOf = (element) => element.key ?? element.textContent;

// Updates the cells of `old` that differ from those of `made`. Returns the element to show.
const patched = (old, made) => {
  if (old?.isEqualNode(made)) return old;
  if (!old?.cells) return made;
  if (made.dataset.state) old.dataset.state = made.dataset.state;
  else delete old.dataset.state;
  for (const [index, fresh] of [...made.cells].entries()) {
    if (!old.cells[index].isEqualNode(fresh)) old.cells[index].replaceWith(fresh);
  }
  return old;
};

// Makes `parent` show `children`. Replacing or moving a node ends a selection in it, so unchanged
// cells stay, and the other rows move around a selected one.
const reconcile = (parent, children) => {
  const selection = getSelection();
  const selected = new Set([...parent.children].filter((it) => selection.containsNode(it, true)));
  const unused = new Map([...parent.children].map((it) => [keyOf(it), it]));
  const wanted = new Set(children.map((made) => {
    const old = unused.get(keyOf(made));
    unused.delete(keyOf(made));
    return patched(old, made);
  }));
  for (const old of [...parent.children]) if (!wanted.has(old)) old.remove();
  let next = parent.firstChild;
  for (const child of wanted) {
    while (selected.has(child) && child.isConnected && next !== child) {
      next = next.nextSibling;
      next.previousSibling.remove();
    }
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
};

// Replacing a cell or moving a row takes the focus away, so it is put back. A phone has no room for
// columns, and shows each cell with its label.
const showRows = (id, rows) => {
  const body = byId(id).querySelector("tbody");
  const labels = [...body.parentNode.tHead.rows[0].cells].map((it) => it.textContent);
  for (const made of rows) {
    for (const [index, label] of labels.entries()) made.cells[index].dataset.label = label;
  }
  const name = body.contains(document.activeElement) ? document.activeElement.dataset.name : null;
  reconcile(body, rows);
  if (name == null || body.contains(document.activeElement)) return;
  const same = [...body.querySelectorAll("button")].find((it) => it.dataset.name === name);
  same?.focus({ preventScroll: true });
};

// Shows a sentence, if it has changed: setting it again would end a selection in it, and screen
// readers would announce it.
const announce = (element, text) => {
  const made = prose(text);
  if (element.textContent !== made.textContent) element.replaceChildren(text && made);
};

// As `announce`, for text that may have a name, whose backticks are its own.
const showText = (element, text) => {
  if (element.textContent !== escaped(text)) element.textContent = escaped(text);
};

const mark = (cell, text) => {
  const badge = document.createElement("span");
  badge.className = "badge";
  badge.textContent = text;
  cell.append(badge);
};

export { announce, byId, escaped, keyed, mark, named, prose, reconcile, row, showRows, showText };
