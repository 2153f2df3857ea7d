/** CSV for spreadsheets (RFC 4180 quoting). The dashboard uses this module too, so it imports nothing. */

export type CsvCell = string | number | null | undefined;

/** Text that a spreadsheet would evaluate (OWASP, "CSV Injection"), also after spaces that an import trims. */
const FORMULA = /^[\t\r\n]|^\s*[=+\-@＝＋－＠]/;
/** A spreadsheet that splits at semicolons ignores the quotes of every cell but the first. */
const INNER_FORMULA = /;(?=[\s"]*[=+\-@＝＋－＠])/g;

/** Numbers stay numbers. Text that looks like a formula gets a leading apostrophe, and so stays text. */
function csvCell(value: CsvCell): string {
  if (value === null || value === undefined) return '';
  if (typeof value === 'number') return String(value);
  const text = (FORMULA.test(value) ? `'${value}` : value).replace(INNER_FORMULA, ";'");
  // Also quote semicolons and tabs, which some locales and import dialogs treat as separators.
  return /[",;\t\n\r]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** One row, without its line break. */
export const csvRow = (cells: readonly CsvCell[]): string => cells.map(csvCell).join(',');
