import type {
  Answer,
  CategoriesAnswer,
  Estimate,
  NumbersAnswer,
} from '../../exchange/privacy/federated-analytics/answer.ts';
import { escapeHtml } from '../../util/html.ts';
import { accuracyNote, answerTable } from './question-text.ts';

/** `report.html` of a federated query: a printable page without scripts or external resources. */
export function answerPage(name: string, answer: Answer): string {
  return `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>${escapeHtml(name)}</title><style>${STYLE}</style></head><body>
<h1>${escapeHtml(name)}</h1>
<p>${escapeHtml(accuracyNote(answer))}</p>
${answer.columns.map(sectionOf).join('\n')}
</body></html>
`;
}

function sectionOf(column: NumbersAnswer | CategoriesAnswer): string {
  const counts: readonly Estimate[] =
    'categories' in column
      ? column.categories.map(({ count }) => count)
      : (column.histogram ?? []).map(({ count }) => count);
  const max = Math.max(1, ...counts.map(({ value }) => value ?? 0));
  const rows = answerTable(column).map(({ name, text, bar }) => {
    const width = bar === undefined ? '' : `<i style="width:${((100 * bar) / max).toFixed(1)}%"></i>`;
    return `<tr><th>${escapeHtml(name)}</th><td>${escapeHtml(text)}</td><td>${width}</td></tr>`;
  });
  return `<h2>${escapeHtml(column.column)}</h2>\n<table>\n${rows.join('\n')}\n</table>`;
}

const STYLE = `body{font:15px/1.5 system-ui,sans-serif;margin:2rem auto;max-width:52rem;padding:0 1rem;color:#1f1b2d}
h2{margin:2rem 0 .5rem;font-size:1.1rem}table{border-collapse:collapse;width:100%}th{text-align:left;font-weight:400;color:#5b566b}
td,th{border-bottom:1px solid #e5e2ec;padding:3px 8px 3px 0;width:30%}td:last-child{width:40%}td{font-variant-numeric:tabular-nums}
i{display:block;height:.8em;background:#6b4eff;border-radius:2px;print-color-adjust:exact}@page{margin:15mm}`;
