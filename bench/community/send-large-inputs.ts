/**
 * Sends a server inputs of ten times the usual size and more, all at once. The command line would refuse most of them
 * itself, so this uses the HTTP API. Fails unless each gets an answer that is no error of the server.
 *
 * Usage: node send-large-inputs.ts URL TENANT_TOKEN OPERATOR_TOKEN
 */
import { rowOf, workbookOf } from '../../test/util/formats/workbook-writer.ts';

const [url, tenant, operator] = process.argv.slice(2) as [string, string, string];

const list = (count: number, item: (i: number) => string, between = ''): string =>
  Array.from({ length: count }, (_, i) => item(i)).join(between);

async function send(method: string, at: string, body: object, token = tenant): Promise<void> {
  const isRaw = body instanceof Uint8Array || body instanceof FormData;
  const type = body instanceof Uint8Array ? 'application/octet-stream' : 'application/json';
  const response = await fetch(url + at, {
    method,
    headers: { authorization: `Bearer ${token}`, ...(!(body instanceof FormData) && { 'content-type': type }) },
    body: isRaw ? (body as Uint8Array<ArrayBuffer>) : JSON.stringify(body),
  });
  const text = await response.text();
  // The quote is still being read.
  if (response.status === 202) return send(method, at, body, token);
  console.log(`${method} ${at}: ${response.status} ${text.slice(0, 200)}`);
  if (response.status >= 500 || [401, 403, 404, 413].includes(response.status)) process.exitCode = 1;
}

async function quoteWorkbook(name: string, rows: string): Promise<void> {
  await send('PUT', `/v1/files?path=${name}`, workbookOf({ data: rowOf(1, ['x', 'y']) + rows }));
  await send('POST', '/v1/quotes', { file: `model: { architecture: mlp }\ndata: { table: ${name}, target: y }` });
  await send('DELETE', `/v1/files?path=${name}`, {});
}

const previewClassList = (content: string | Uint8Array): Promise<void> =>
  send(
    'POST',
    '/v1/operator/people/import',
    { base64: Buffer.from(content).toString('base64'), isPreview: true },
    operator,
  );

const vocabulary = `{${list(12_000, (i) => `"w${i}":${i}`, ',')}}`;
const mark = '<c r="XFD1" t="inlineStr"><is><t>x</t></is></c></row>';
const form = new FormData();
for (let i = 0; i < 20_000; i++) form.append(`f${i}`, '');

await Promise.all([
  send('POST', '/v1/quotes', { file: vocabulary }),
  send('POST', '/v1/jobs', { name: 'keys', budget: '1', file: list(15_000, (i) => `k${i.toString(36)}: 1\n`) }),
  send('POST', '/v1/sweeps', { name: 'keys', budget: '1', file: vocabulary }),
  send('POST', '/openai/v1/files', form),
  quoteWorkbook('long-cell.xlsx', rowOf(2, ['x'.repeat(1e8), 1])),
  quoteWorkbook(
    'many-rows.xlsx',
    list(100_000, (i) => rowOf(i + 2, [i % 97, i % 2])),
  ),
  previewClassList(
    workbookOf({ list: rowOf(1, ['Name']).replace('</row>', mark) + list(1_900, (i) => rowOf(i + 2, [`Pupil ${i}`])) }),
  ),
  previewClassList(`Name${','.repeat(16_000)}\n${'a\n'.repeat(200_000)}`),
  previewClassList(`Name,Email\n${list(2_000, (i) => `Ann Lee,ann${i}@example.org\n`)}`),
]);
