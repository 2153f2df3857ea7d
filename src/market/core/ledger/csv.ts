type Cell = string | number;

/** RFC 4180; text that a spreadsheet would take for a formula gets a leading apostrophe (OWASP, "CSV Injection"). */
export const csvOf = (header: readonly string[], rows: readonly (readonly Cell[])[]): string =>
  [header, ...rows].map((row) => `${row.map(cell).join(',')}\r\n`).join('');

const NUMBER = /^[+-]?\d+(\.\d+)?$/;
/** Where a spreadsheet may begin a cell: in many locales it splits at semicolons or tabs, and then ignores our quotes. */
const FORMULA_START = /(?<=^|[;\t\r\n])(?=[\s"]*[=+\-@＝＋－＠])|^(?=[\t\r])/g;

function cell(value: Cell): string {
  const text = String(value);
  const safe = NUMBER.test(text) ? text : text.replace(FORMULA_START, "'");
  return /[",\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}
