// A table that sorts, searches, turns pages and exports. Its state is in the URL, so a link shows the same rows.

import { h } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import { adjust, current } from "reports/lib/route.js";
import { button, caption, empty, field } from "reports/parts/basics.js";

const collator = new Intl.Collator("en", { numeric: true });

/** Return all that the URL says about a table. */
export const tableState = (id) => ["sort", "find", "page"].map((name) => current()[`${id}-${name}`]);

/**
 * Build a table. `columns` maps each heading to `{ value, show, left, rank, isMinor }`: `value(row)` is the number, text or null that
 * is sorted, searched and exported, and `show(value, row)` its cell. A column without `value` only shows something.
 * `rank(row)` is sorted instead, if it is given. A column that is `hidden` is only searched and exported.
 * A phone leaves out the minor columns. The rows in `footer`, such as a total, stand below every page, and are not exported.
 * `sort` is a heading, after a "-" for the largest first. The URL's parameters are `ID-sort`, `ID-find` and `ID-page`.
 * `onpick(row)` receives clicks on a row; give the keyboard a link or a button in it. The table opens at `chosen`.
 */
export function dataTable({ id, label, rows, columns, sort = "", size = 15, controls, chosen, onpick, footer }) {
  const { [`${id}-sort`]: order = sort, [`${id}-find`]: words = "", [`${id}-page`]: asked } = current();
  const set = (name, value) => adjust({ [`${id}-page`]: null, [`${id}-${name}`]: value });
  const all = Object.entries(columns).filter(([, { hidden }]) => !hidden);
  const valued = Object.entries(columns).filter(([, { value }]) => value);
  const by = columns[order.replace(/^-/, "")];
  const found = sorted(matching(rows, valued, words), by?.rank ?? by?.value, order.startsWith("-"));
  const pages = Math.ceil(found.length / size);
  const page = Math.max(1, Math.min(pages, parseInt(asked) || Math.floor(found.indexOf(chosen) / size) + 1));
  const [from, to] = [(page - 1) * size, Math.min(page * size, found.length)];

  const classOf = ({ left, isMinor }) => [left && "left", isMinor && "roomy"].filter(Boolean).join(" ") || null;
  const cells = (row) => all.map(([title, column]) => {
    const { value, show = (x) => x } = column;
    return h("td", { class: classOf(column), "data-label": title }, show(value?.(row), row));
  });
  const head = ([title, column]) => {
    const { value, left } = column;
    const direction = (order === title && "ascending") || (order === `-${title}` && "descending");
    const isUp = direction ? direction === "descending" : left;
    return h("th", { scope: "col", class: classOf(column), "aria-sort": direction },
      value ? button(title, () => set("sort", isUp ? title : `-${title}`)) : title);
  };
  const line = (row) => {
    const onclick = onpick && (({ target }) => { if (!target.closest("a, button, input, label")) onpick(row); });
    return h("tr", { key: row.id, class: onpick && "pick", "aria-current": row === chosen && "true", onclick }, cells(row));
  };
  const oninput = ({ target }) => set("find", target.value);
  return h("div.group", { key: id },
    h("div.bar",
      h("div.controls", field("Find", h("input", { type: "search", ".value": words, oninput })), controls),
      h("div.controls",
        pages > 1 && [
          caption(`${format.count(from + 1)} to ${format.count(to)} of ${format.count(found.length)}`),
          button("‹", () => set("page", page - 1), { disabled: page === 1, "aria-label": "Previous page" }),
          button("›", () => set("page", page + 1), { disabled: page === pages, "aria-label": "Next page" }),
        ],
        button("Export CSV", () => download(`${id}.csv`, valued, found)),
      ),
    ),
    h("div.scroll", { tabindex: 0, role: "group", "aria-label": label },
      h("table.data",
        h("thead", h("tr", all.map(head))),
        h("tbody", found.slice(from, to).map(line)),
        footer && h("tfoot", footer.map((row) => h("tr", { key: row.id }, cells(row)))),
      ),
    ),
    !found.length && empty("Nothing matches."),
  );
}

/** Return the rows whose texts contain every word. */
function matching(rows, columns, words) {
  const wanted = words.toLowerCase().match(/\S+/g);
  return !wanted ? rows : rows.filter((row) => {
    const text = columns.map(([, { value }]) => value(row)).filter((x) => typeof x === "string").join(" ").toLowerCase();
    return wanted.every((word) => text.includes(word));
  });
}

/** Sort rows. Those without a value come last in both directions. */
function sorted(rows, value, isDown) {
  if (!value) return rows;
  const compare = (a, b) => (a === b ? 0 : typeof a === "number" && typeof b === "number" ? a - b : collator.compare(a, b));
  return rows.map((row) => [value(row), row])
    .sort(([a], [b]) => (a == null || b == null ? (a == null) - (b == null) : compare(a, b) * (isDown ? -1 : 1)))
    .map(([, row]) => row);
}

/** Save rows as CSV. A text that a spreadsheet would run as a formula gets an apostrophe. */
function download(name, columns, rows) {
  const cell = (x) => (typeof x === "string" ? `"${x.replace(/^(?='*\s*[=+\-@])/, "'").replaceAll('"', '""')}"` : x);
  const lines = [columns.map(([title]) => title), ...rows.map((row) => columns.map(([, { value }]) => value(row)))];
  const href = URL.createObjectURL(new Blob(lines.map((line) => `${line.map(cell)}\n`), { type: "text/csv" }));
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}
