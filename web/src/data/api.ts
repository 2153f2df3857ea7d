import type { Problem } from '../../../src/report/api/access.ts';
import type { RunCommand } from '../../../src/report/api/commands.ts';
import { saved, savedAnswer } from './saved.ts';

export type { Problem };

/** What the host refused, or that it did not answer: `title` says what was wrong, `remedy` what to do. */
export class ApiError extends Error {
  readonly problem: Problem;
  constructor(problem: Problem) {
    super(problem.detail);
    this.problem = problem;
  }
}

const DEADLINE_MS = 15_000;

/** @throws ApiError */
async function ask(path: string, init: RequestInit = {}): Promise<Response> {
  let response: Response;
  try {
    response = await fetch(path, { ...init, signal: AbortSignal.timeout(DEADLINE_MS), credentials: 'same-origin' });
  } catch {
    throw new ApiError({
      type: 'about:blank',
      title: 'The host does not answer',
      status: 0,
      detail: 'It may have ended, or the connection is broken. This page asks again by itself.',
      remedy: 'heliotrope dashboard',
    });
  }
  if (response.ok) return response;
  if (response.status === 401 && refusedLink !== undefined) throw refusedLink;
  const text = await response.text();
  throw new ApiError(problemOf(text, response));
}

function problemOf(text: string, { status, statusText }: Response): Problem {
  try {
    const problem = JSON.parse(text) as Problem;
    if (typeof problem.title === 'string') return problem;
  } catch {
    // Not what the API writes: something stands between.
  }
  return { type: 'about:blank', title: `${status} ${statusText}`, status, detail: text.slice(0, 300) };
}

/** Why the link that this page was opened with does not sign in. */
let refusedLink: ApiError | undefined;

/** Turns the code of a link that works once into a cookie. Whoever was signed in already still is; anybody else is told what was wrong with the link. */
export async function signIn(code: string): Promise<void> {
  try {
    await send('/v1/session', { code });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    refusedLink = error;
  }
}

/** A file that is text. @throws ApiError */
export const getText = async (path: string): Promise<string> =>
  saved === undefined ? (await ask(path)).text() : fromReport(saved, path);

/** @throws ApiError */
export const get = async <T>(path: string, headers: Readonly<Record<string, string>> = {}): Promise<T> =>
  saved === undefined ? ((await (await ask(path, { headers })).json()) as T) : fromReport<T>(saved, path);

/** @throws ApiError */
function fromReport<T>(report: NonNullable<typeof saved>, path: string): T {
  const answer = savedAnswer(report, path);
  if (answer !== undefined) return answer as T;
  throw new ApiError({
    type: 'about:blank',
    title: 'That is not in this report',
    status: 404,
    detail: 'The dashboard shows it, where the folder of the run is.',
    remedy: 'heliotrope dashboard',
  });
}

const changing = (path: string, body: object): Promise<Response> =>
  ask(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) });

/** @throws ApiError */
export const send = async (path: string, body: object): Promise<void> => void (await changing(path, body));

/** Sends something, for an answer. @throws ApiError */
export const sendFor = async <T>(path: string, body: object): Promise<T> =>
  (await (await changing(path, body)).json()) as T;

/** /v1/runs/RUN/… with names as they may be written in an address. */
export const runPath = (run: string, ...more: readonly string[]): string =>
  ['/v1/runs', ...[run, ...more].map(encodeURIComponent)].join('/');

export function queryOf(values: Readonly<Record<string, string | number | boolean | null | undefined>>): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(values))
    if (value !== null && value !== undefined && value !== '') query.set(name, String(value));
  const text = query.toString();
  return text === '' ? '' : `?${text}`;
}

/** Tells a run or an island what to do. @throws ApiError which says why that is not possible */
export const command = (run: string, body: RunCommand): Promise<void> => send(runPath(run, 'commands'), body);
