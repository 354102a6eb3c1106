// Builds elements. Text always becomes a text node, never markup.

/** Spells out characters that are invisible or would reorder the text around them. */
export function plain(text) {
  return String(text).replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (char) => `\\u{${char.codePointAt(0).toString(16)}}`);
}

/** Attributes that are functions become listeners. Children that are null or false are left out. */
export function element(tag, attributes, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") made.addEventListener(name, value);
    else made.setAttribute(name, value);
  }
  const shown = children.flat().filter((child) => child != null && child !== false);
  made.append(...shown.map((child) => (child instanceof Node ? child : plain(child))));
  return made;
}

export const badge = (tone, text) => element("span", { class: `badge ${tone}` }, text);
export const link = (text, click) => element("button", { class: "link", click }, text);
export const note = (tone, text) => element("p", { class: `note ${tone}` }, text);

export function card(title, beside, ...content) {
  const header = element("header", {}, element("h2", {}, title), beside);
  return element("section", { class: "card", "aria-label": title }, header, ...content);
}

/** Replaces the content of `parent` unless it is the same, so screen readers announce changes only. */
export function fill(parent, ...content) {
  const wanted = parent.cloneNode();
  wanted.append(...content.filter(Boolean));
  if (!wanted.isEqualNode(parent)) parent.replaceChildren(...wanted.childNodes);
}

/** A table whose rows keep focus and selection across updates. A column is [label, cell of a row, class]. */
export class Table {
  #rows = new Map();
  #body = element("tbody", {});

  constructor(columns, keyOf = (row, index) => index) {
    Object.assign(this, { columns, keyOf });
    const heads = columns.map(([label, , style = ""]) => element("th", { scope: "col", class: style }, label));
    this.element = element("table", { hidden: "" }, element("thead", {}, element("tr", {}, heads)), this.#body);
  }

  show(rows) {
    const wanted = new Map(rows.map((row, index) => [this.keyOf(row, index), row]));
    for (const [key, line] of this.#rows) {
      if (wanted.has(key)) continue;
      line.remove();
      this.#rows.delete(key);
    }
    [...wanted].forEach(([key, row], index) => {
      const line = this.#rows.get(key) ?? element("tr", {});
      this.#rows.set(key, line);
      this.#showCells(line, row);
      if (this.#body.rows[index] !== line) this.#body.insertBefore(line, this.#body.rows[index] ?? null);
    });
    this.element.hidden = rows.length === 0;
  }

  #showCells(line, row) {
    this.columns.forEach(([label, cellOf, style = ""], index) => {
      const cell = element("td", { "data-label": label, class: style }, cellOf(row));
      if (line.cells[index]) fill(line.cells[index], ...cell.childNodes);
      else line.append(cell);
    });
  }
}
