import type { Problem } from '../../../src/api/schemas/access.ts';
import type { RunCommand } from '../../../src/api/schemas/commands.ts';
import { mayReplaceOperator } from './operator-mark.ts';
import { afterExit, saved, savedResponse } from './saved.ts';

export type { Problem };

/**
 * An API request was rejected or got no response. In `problem`, `title` says what was wrong and `remedy` what to do.
 */
export class ApiError extends Error {
  readonly problem: Problem;
  constructor(problem: Problem) {
    super(problem.detail);
    this.problem = problem;
  }
}

const TIMEOUT_MS = 15_000;

const noResponse = (): ApiError =>
  new ApiError({
    type: 'about:blank',
    title: 'The host is not responding',
    status: 0,
    detail: 'The host may have stopped, or the connection was lost. This page retries automatically.',
    // A tenant or a visitor cannot start the host.
    ...(['localhost', '127.0.0.1', '[::1]'].includes(location.hostname) && { remedy: 'heliotrope serve' }),
  });

/** A request with its own `signal` has no timeout. @throws ApiError */
export async function request(path: string, init: RequestInit = {}): Promise<Response> {
  let response: Response;
  try {
    response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS), ...init, credentials: 'same-origin' });
  } catch {
    throw noResponse();
  }
  if (response.ok) return response;
  if (response.status === 401 && signInError !== undefined) throw signInError;
  const text = await response.text();
  throw new ApiError(problemOf(text, response));
}

function problemOf(text: string, { status, statusText }: Response): Problem {
  try {
    const problem = JSON.parse(text) as Problem;
    if (typeof problem.title === 'string') return problem;
  } catch {
    // Not a response from the API; probably from a proxy.
  }
  return { type: 'about:blank', title: `${status} ${statusText}`, status, detail: text.slice(0, 300) };
}

/** The error from the sign-in link that opened this page, if it was rejected. */
let signInError: ApiError | undefined;

export const hasSignInFailed = (): boolean => signInError !== undefined;

/**
 * Exchanges the code of a one-time link for a session cookie. If that fails, an existing session stays valid; without
 * one, later requests throw the link's error.
 */
export async function signIn(code: string): Promise<void> {
  if (!mayReplaceOperator()) return;
  try {
    await send('/v1/session', { code });
    // An unsent form belongs to the earlier visitor.
    sessionStorage.clear();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    signInError = error;
  }
}

/** Fetches a text file. @throws ApiError */
export const getText = async (path: string): Promise<string> =>
  saved === undefined ? (fromExitedHost<string>(path) ?? (await request(path)).text()) : fromReport(saved, path);

/** @throws ApiError */
export async function get<T>(path: string, headers: Readonly<Record<string, string>> = {}): Promise<T> {
  if (saved !== undefined) return fromReport<T>(saved, path);
  const kept = fromExitedHost<T>(path);
  return kept === undefined ? ((await (await request(path, { headers })).json()) as T) : kept;
}

function fromExitedHost<T>(path: string): T | undefined {
  const { responses } = afterExit;
  if (responses === undefined) return undefined;
  return savedResponse(responses, path.replace(/^\/v1\/runs\/latest(?=$|[/?])/, `/v1${responses.start}`)) as
    | T
    | undefined;
}

/** @throws ApiError */
function fromReport<T>(report: NonNullable<typeof saved>, path: string): T {
  const answer = savedResponse(report, path);
  if (answer !== undefined) return answer as T;
  throw new ApiError({
    type: 'about:blank',
    title: 'This page is not in this report',
    status: 404,
    detail: 'To see it, open the dashboard on the machine that has the run folder.',
    remedy: 'heliotrope dashboard',
  });
}

const post = (path: string, body: object, init: RequestInit = {}): Promise<Response> =>
  request(path, {
    method: 'POST',
    ...init,
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });

/** @throws ApiError */
export const send = async (path: string, body: object): Promise<void> => void (await post(path, body));

/** @throws ApiError */
export const remove = async (path: string): Promise<void> =>
  void (await request(path, { method: 'DELETE', headers: { 'content-type': 'application/json' } }));

/** Sends a POST request and returns the JSON response. @throws ApiError */
export const postJson = async <T>(path: string, body: object): Promise<T> =>
  (await (await post(path, body)).json()) as T;

/** Sends a PATCH request and returns the JSON response. @throws ApiError */
export const patchJson = async <T>(path: string, body: object): Promise<T> =>
  (await (await post(path, body, { method: 'PATCH' })).json()) as T;

/** Sends a POST request and yields each line of JSON as it arrives. Only `signal` limits the time. @throws ApiError */
export async function* postLines<T>(path: string, body: object, signal: AbortSignal): AsyncGenerator<T> {
  const reader = (await post(path, body, { signal })).body!.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = '', isDone = false; !isDone;) {
    const { value = '\n', done } = await reader.read().catch(() => Promise.reject(noResponse()));
    const lines = (rest + value).split('\n');
    [rest, isDone] = [lines.pop()!, done];
    for (const line of lines) if (line !== '') yield JSON.parse(line) as T;
  }
}

/** Builds /v1/runs/RUN/… with URL-encoded segments. */
export const runPath = (run: string, ...more: readonly string[]): string =>
  ['/v1/runs', ...[run, ...more].map(encodeURIComponent)].join('/');

export function queryOf(values: Readonly<Record<string, string | number | boolean | null | undefined>>): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(values))
    if (value !== null && value !== undefined && value !== '') query.set(name, String(value));
  const text = query.toString();
  return text === '' ? '' : `?${text}`;
}

/** Sends a command to a run or an island. @throws ApiError with the reason if it is rejected */
export const command = (run: string, body: RunCommand): Promise<void> => send(runPath(run, 'commands'), body);
