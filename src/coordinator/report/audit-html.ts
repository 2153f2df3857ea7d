import { readAudit } from '../../island/node/federation/audit-log.ts';
import { bytes } from '../../util/format.ts';
import { escapeHtml } from '../../util/html.ts';
import { json } from '../../util/terminal-text.ts';

/** A federation site's audit log of outgoing data, as a printable page without scripts or external resources. */
export async function auditHtml(file: string): Promise<string> {
  const rows: string[] = [];
  let [genuine, size, last] = [0, 0, ''];
  for await (const { atS, sent, bytes: sentBytes, sha256 = '', isGenuine, hash } of readAudit(file)) {
    if (isGenuine) genuine++;
    size += sentBytes;
    last = hash;
    const { kind, ...content } = sent;
    const cells = [new Date(1000 * atS).toISOString(), kind, bytes(sentBytes), sha256, json(content)];
    rows.push(
      `<tr${isGenuine ? '' : ' class="changed"'}>${cells.map((cell) => `<td>${escapeHtml(cell)}</td>`).join('')}</tr>`,
    );
  }
  const integrity = genuine === rows.length ? 'No entry has been changed.' : `<b>CHANGED after entry ${genuine}.</b>`;
  return `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><title>What left this site</title><style>${STYLE}</style></head><body>
<h1>What left this site</h1>
<p>${rows.length} messages and updates, ${bytes(size)} in total. ${integrity}<br>The last entry has the hash <code>${escapeHtml(last)}</code>.</p>
<table><thead><tr><th>Time</th><th>What</th><th>Size</th><th>SHA-256</th><th>Content</th></tr></thead><tbody>
${rows.join('\n')}
</tbody></table></body></html>
`;
}

const STYLE = `body{font:13px/1.5 system-ui,sans-serif;margin:2rem;color:#1f1b2d}table{border-collapse:collapse;width:100%}
td,th{border-bottom:1px solid #ddd;padding:4px 8px;text-align:left;vertical-align:top;overflow-wrap:anywhere}th{position:sticky;top:0;background:#fff}
td:nth-child(4){font:11px monospace;max-width:12em}td:last-child{font:11px monospace}.changed{background:#fde2e2}
@media print{body{margin:0}thead{display:table-header-group}tr{break-inside:avoid}@page{size:A4 landscape;margin:12mm}}`;
