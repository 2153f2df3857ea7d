/** CSV for spreadsheets (RFC 4180 quoting). The dashboard uses this module too, so it imports nothing. */

export type CsvCell = string | number | boolean | null | undefined;

/** Text that a spreadsheet would evaluate (OWASP, "CSV Injection"), also after spaces that an import trims. */
const FORMULA = /^[\t\r\n]|^\s*[=+\-@＝＋－＠]/;
/** A signed number in any notation, or a dash for a missing value. Both are harmless. */
const SIGNED_NUMBER = /^(?:-+|[+-]\p{Sc}?[\p{Zs}.,]?\d[\d.,'’\p{Zs}]*(?:[eE][+-]?\d+)?[%\p{Sc}]?)$/u;
/** A spreadsheet that splits at semicolons ignores the quotes of every cell but the first. */
const INNER_FORMULA = /;(?=[\s"]*[=+\-@＝＋－＠])/g;

/** Numbers stay numbers. Text that looks like a formula gets a leading apostrophe, and so stays text. */
function csvCell(value: CsvCell, keepsNumbers: boolean): string {
  if (value === null || value === undefined) return '';
  if (typeof value !== 'string') return String(value);
  const isFormula = FORMULA.test(value) && !(keepsNumbers && SIGNED_NUMBER.test(value));
  const text = (isFormula ? `'${value}` : value).replace(INNER_FORMULA, ";'");
  // Also quote semicolons and tabs, which some locales and import dialogs treat as separators.
  return /[",;\t\n\r]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/**
 * One row, without its line break.
 * @param keepsNumbers for cells that were read from a file, whose numbers are text too
 */
export const csvRow = (cells: readonly CsvCell[], { keepsNumbers = false } = {}): string =>
  cells.map((cell) => csvCell(cell, keepsNumbers)).join(',');
