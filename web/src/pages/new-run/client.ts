/** Requests of the New run page that take long or stream, unlike those of `data/api.ts`. */
import type { EstimateLine } from '../../../../src/host/new-run/schema.ts';
import { ApiError, type Problem, queryOf, request } from '../../data/api.ts';

const REPEAT_AFTER_MS = 1_000;
const JSON_TYPE = { 'content-type': 'application/json' };

export const problemOf = (detail: string, remedy: string, code?: string): Problem => ({
  type: 'about:blank',
  title: detail,
  status: 400,
  detail,
  remedy,
  ...(code === undefined ? {} : { code }),
});

/** The problem of a failed request. Other errors are bugs, and are thrown again. */
export function problemIn(error: unknown): Problem {
  if (!(error instanceof ApiError)) throw error;
  const { problem } = error;
  return problem.status === 0
    ? problemOf('The host is not responding.', 'Check that it runs, and try again.')
    : problem;
}

const post = (path: string, body: object, signal: AbortSignal): Promise<Response> =>
  request(path, { method: 'POST', headers: JSON_TYPE, body: JSON.stringify(body), signal });

/** A POST request without a timeout, since the host may download a base model first. @throws ApiError */
export const ask = async <T>(path: string, body: object, signal = new AbortController().signal): Promise<T> =>
  (await (await post(path, body, signal)).json()) as T;

/**
 * Repeats a request that changes nothing while the host is still working on it: after the status 202, and after a
 * proxy's timeout, which the download of a large base model exceeds. @throws ApiError
 */
export async function askUntilAnswered<T>(path: string, body: object, signal: AbortSignal): Promise<T> {
  for (;;) {
    try {
      const response = await post(path, body, signal);
      if (response.status !== 202) return (await response.json()) as T;
    } catch (error) {
      if (!(error instanceof ApiError) || error.problem.status !== 504) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, REPEAT_AFTER_MS));
  }
}

/** @throws ApiError */
export async function* estimateLines(body: object, signal: AbortSignal): AsyncGenerator<EstimateLine> {
  const reader = (await post('/v1/estimates', body, signal)).body!.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ;) {
    const { value } = await reader.read().catch(() => ({ value: undefined }));
    if (value === undefined) return;
    const lines = (rest + value).split('\n');
    rest = lines.pop()!;
    for (const line of lines) yield JSON.parse(line) as EstimateLine;
  }
}

/** @throws ApiError */
export const removeUpload = (path: string): Promise<Response> =>
  request(`/v1/files${queryOf({ path })}`, { method: 'DELETE', headers: JSON_TYPE });

/** A file, and its path relative to the folder that the user chose or dropped. */
export interface ChosenFile {
  readonly file: File;
  readonly path: string;
}

/** The files of a drop, including those in dropped folders. */
export async function droppedFiles({ items, files }: DataTransfer): Promise<readonly ChosenFile[]> {
  const entries = [...items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  if (entries.length === 0) return [...files].map((file) => ({ file, path: file.name }));
  return (await Promise.all(entries.map(filesIn))).flat();
}

async function filesIn(entry: FileSystemEntry): Promise<readonly ChosenFile[]> {
  if (entry.isFile) {
    const file = await new Promise<File>((resolve, reject) => (entry as FileSystemFileEntry).file(resolve, reject));
    return [{ file, path: entry.fullPath.slice(1) }];
  }
  const reader = (entry as FileSystemDirectoryEntry).createReader();
  const found: ChosenFile[] = [];
  for (;;) {
    const batch = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject));
    if (batch.length === 0) return found;
    for (const each of batch) for (const file of await filesIn(each)) found.push(file);
  }
}
