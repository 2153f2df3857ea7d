/** OpenAI's files are uploads named `ID-FILENAME` in the tenant's folder. A job's result file is its LoRA adapter. */

import { randomBytes } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import path from 'node:path';
import { Readable } from 'node:stream';
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { type Api, type ApiOptions, requestedRun } from '../api/context.ts';
import { type Download, download } from '../api/downloads.ts';
import { expectUpload } from '../api/new-run-routes.ts';
import type { TenantWorkspace } from '../community/tenant-files.ts';
import type { ModelRunner } from '../inference/model-runner.ts';
import type { Reader } from '../new-run/reader.ts';
import { callerOf, type RequestContext } from './caller.ts';
import { BOOKKEEPING, FieldError, PREFIX, pageOf, pageSchema, parseFields, readBody } from './wire.ts';

/** A multipart request is parsed in memory. */
const MAX_UPLOAD_BYTES = 64 * 2 ** 20;
const MAX_UPLOADS = { inAll: 4, perTenant: 2 } as const;
const MAX_FILENAME_CHARS = 40;
const STORED_NAME = /^(file-[0-9a-f]{24})-(.+)$/;
const RESULT_PREFIX = 'file-result-';

const uploadSchema = z.strictObject({
  ...BOOKKEEPING,
  file: z.object({ name: z.string(), bytes: z.instanceof(Uint8Array) }, 'must be a file'),
  purpose: z.literal('fine-tune', 'only "fine-tune" is supported'),
});
const listSchema = pageSchema.extend({
  limit: pageSchema.shape.limit.unwrap().default(10_000),
  order: z.enum(['asc', 'desc']).default('desc'),
  purpose: z.string().optional(),
});

export const resultFileOf = (job: string): string => RESULT_PREFIX + job;

interface StoredFile {
  readonly id: string;
  readonly filename: string;
  /** The path in the tenant's folder, and on this machine. */
  readonly name: string;
  readonly file: string;
}

function uploadsOf(c: RequestContext, options: ApiOptions): Promise<TenantWorkspace> {
  const { tenant, community } = callerOf(c, options);
  return community.workspaceOf(tenant);
}

async function storedFiles(c: RequestContext, options: ApiOptions): Promise<readonly StoredFile[]> {
  const { folder } = await uploadsOf(c, options);
  return (await readdir(folder, { withFileTypes: true })).flatMap((entry) => {
    const [name, id, filename] = (entry.isFile() && STORED_NAME.exec(entry.name)) || [];
    return name === undefined ? [] : [{ id: id!, filename: filename!, name, file: path.join(folder, name) }];
  });
}

export async function findFile(c: RequestContext, options: ApiOptions, id: string, param: string): Promise<StoredFile> {
  const found = (await storedFiles(c, options)).find((each) => each.id === id);
  if (found !== undefined) return found;
  throw new FieldError(param, `There is no file ${id}.`, 'Check the id.', param === 'file_id' ? 404 : 400);
}

const fileObject = (id: string, filename: string, bytes: number, atS: number, purpose = 'fine-tune') =>
  ({ id, object: 'file', bytes, created_at: Math.floor(atS), filename, purpose, status: 'processed' }) as const;

async function describe({ id, filename, file }: StoredFile) {
  const { size, mtimeMs } = await stat(file);
  return { ...fileObject(id, filename, size, mtimeMs / 1000), atMs: mtimeMs };
}

/** A name that every file system accepts, with the extension by which the data reader recognizes JSON Lines. */
function storedFilename(given: string): string {
  const stem = [...given.replace(/\.jsonl$/i, '').replace(/[^\p{L}\p{M}\p{N} ._()-]/gu, '_')];
  return `${stem.slice(-MAX_FILENAME_CHARS).join('') || 'upload'}.jsonl`;
}

export function addFileRoutes(app: Api, options: ApiOptions, runner: ModelRunner): void {
  /** The tenant of each upload in progress. */
  const uploading: string[] = [];
  const result = async (c: RequestContext, id: string): Promise<Download & { readonly atS: number }> => {
    const { tenant, jobs } = callerOf(c, options);
    const job = await jobs.get(tenant, id.slice(RESULT_PREFIX.length));
    const source = await requestedRun(c, options.runs, job.id);
    const adapter = await download(source, 'final', 'peft', { runner, signal: c.req.raw.signal });
    return { ...adapter, atS: job.endedAtS ?? job.createdAtS };
  };
  app.post(`${PREFIX}/files`, async (c) => {
    const { tenant, community } = callerOf(c, options);
    const own = uploading.filter((each) => each === tenant);
    if (uploading.length >= MAX_UPLOADS.inAll || own.length >= MAX_UPLOADS.perTenant)
      throw new HelioError('HELIO-3006', 'Too many uploads are in progress.', 'Try again in a minute.');
    uploading.push(tenant);
    try {
      expectUpload(c, options);
      const { data, mirror, reader } = await uploadsOf(c, options);
      const { file } = parseFields(uploadSchema, await readForm(c, reader));
      const [id, filename] = [`file-${randomBytes(12).toString('hex')}`, storedFilename(file.name)];
      await data.upload(`${id}-${filename}`, file.bytes.length, [file.bytes]);
      await mirror?.push(`${id}-${filename}`);
      // OpenAI's clients have no step before an upload. No machine gets the file before a job names it.
      c.header('heliotrope-notice', await community.machines.uploadNotice());
      return c.json(fileObject(id, filename, file.bytes.length, Date.now() / 1000));
    } finally {
      uploading.splice(uploading.indexOf(tenant), 1);
    }
  });
  app.get(`${PREFIX}/files`, async (c) => {
    const { order, purpose = 'fine-tune', ...page } = parseFields(listSchema, c.req.query());
    const stored = await storedFiles(c, options);
    const all = purpose === 'fine-tune' ? await Promise.all(stored.map(describe)) : [];
    all.sort((a, b) => (order === 'asc' ? a.atMs - b.atMs : b.atMs - a.atMs));
    return c.json(
      pageOf(
        all.map(({ atMs: _, ...file }) => file),
        page,
      ),
    );
  });
  app.get(`${PREFIX}/files/:id`, async (c) => {
    const id = c.req.param('id');
    if (!id.startsWith(RESULT_PREFIX)) {
      const { atMs: _, ...file } = await describe(await findFile(c, options, id, 'file_id'));
      return c.json(file);
    }
    const { name, stream, atS } = await result(c, id);
    let bytes = 0;
    for await (const chunk of stream) bytes += chunk.length;
    return c.json(fileObject(id, name, bytes, atS, 'fine-tune-results'));
  });
  app.get(`${PREFIX}/files/:id/content`, async (c) => {
    const id = c.req.param('id');
    const stream = id.startsWith(RESULT_PREFIX)
      ? (await result(c, id)).stream
      : Readable.toWeb(createReadStream((await findFile(c, options, id, 'file_id')).file));
    return c.body(stream as ReadableStream, 200, { 'content-type': 'application/octet-stream' });
  });
  app.delete(`${PREFIX}/files/:id`, async (c) => {
    const { id, name } = await findFile(c, options, c.req.param('id'), 'file_id');
    const uploads = await uploadsOf(c, options);
    await uploads.removeUpload(name);
    await uploads.mirror?.push(name);
    return c.json({ id, object: 'file', deleted: true });
  });
}

async function readForm(c: RequestContext, reader: Reader): Promise<object> {
  const body = await readBody(c, MAX_UPLOAD_BYTES, 'Submit larger data with `heliotrope runs submit`.');
  const form = await reader.call('form', [body, c.req.header('content-type') ?? '']);
  if (form !== undefined) return form;
  throw new FieldError(null, 'The body is not valid multipart/form-data.', 'Send the fields `file` and `purpose`.');
}
