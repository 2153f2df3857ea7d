/** Shared by all routes of the OpenAI adapter: errors, request parsing and lists. */
import { isUtf8 } from 'node:buffer';
import type { Context, MiddlewareHandler } from 'hono';
import type { ContentfulStatusCode } from 'hono/utils/http-status';
import { z } from 'zod';
import type { Problem } from '../../api/schemas/access.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { excessOf, issuesWantedOf, type JsonLimits } from '../../util/bounded-json.ts';
import { HelioError } from '../../util/errors.ts';

export const PREFIX = '/openai/v1';
const MAX_JSON_BYTES = 1_000_000;

/** An invalid request, with the field that OpenAI's errors name as `param`. */
export class FieldError extends HelioError {
  readonly param: string | null;
  readonly status: ContentfulStatusCode;

  constructor(param: string | null, what: string, remedy: string, status: ContentfulStatusCode = 400) {
    super(status === 404 ? 'HELIO-1005' : 'HELIO-1006', what, remedy);
    this.param = param;
    this.status = status;
  }
}

export const unsupported = (param: string, remedy = 'Remove it.'): FieldError =>
  new FieldError(param, `\`${param}\` is not supported.`, remedy);

export function errorBody(status: number, message: string, code: string | undefined, param: string | null = null) {
  const type = status >= 500 ? 'server_error' : status === 429 ? 'rate_limit_error' : 'invalid_request_error';
  return { error: { message, type, param, code: code ?? null } };
}

/** Rewrites the host's RFC 9457 errors in OpenAI's format. It runs before all other middleware. */
export const openAiErrors: MiddlewareHandler = async (c, next) => {
  await next();
  if (c.res.headers.get('content-type') !== 'application/problem+json') return;
  const problem = (await c.res.json()) as Problem;
  const field = c.error instanceof FieldError ? c.error : undefined;
  const status = field?.status ?? problem.status;
  const message = [problem.detail, problem.remedy].filter(Boolean).join(' ');
  const headers = new Headers(c.res.headers);
  headers.set('content-type', 'application/json');
  headers.delete('content-length');
  // The official clients would repeat these, although the answer stays the same.
  if (status === 409 || status === 500) headers.set('x-should-retry', 'false');
  c.res = undefined;
  c.res = new Response(JSON.stringify(errorBody(status, message, problem.code, field?.param)), { status, headers });
};

/** Reads a body of known or unknown length. */
export async function readBody(c: Context, maxBytes: number, remedy: string): Promise<Buffer<ArrayBuffer>> {
  const tooLarge = new FieldError(null, `The request has more than ${maxBytes} bytes.`, remedy, 413);
  if (Number(c.req.header('content-length')) > maxBytes) throw tooLarge;
  const chunks: Uint8Array[] = [];
  let length = 0;
  try {
    for await (const chunk of c.req.raw.body?.values({ preventCancel: true }) ?? []) {
      length += chunk.length;
      if (length > maxBytes) break;
      chunks.push(chunk);
    }
  } catch {
    throw new FieldError(null, 'The request was incomplete.', 'Send it again.', 408);
  }
  if (length > maxBytes) throw tooLarge;
  return Buffer.concat(chunks);
}

export const readJsonBody = (c: Context): Promise<Buffer> => readBody(c, MAX_JSON_BYTES, 'Shorten it.');

/** As in OpenAI's API, null means that a field is omitted. */
export function parseJson<T>(schema: z.ZodType<T>, body: Buffer): T {
  if (!isUtf8(body)) throw new FieldError(null, 'The body is not valid UTF-8.', 'Encode it as UTF-8.');
  // TextDecoder drops a byte order mark.
  const text = new TextDecoder().decode(body);
  requireSmall([text]);
  const value = tryParseJson(text);
  if (value === undefined) throw new FieldError(null, 'The body is not valid JSON.', 'Send a JSON object.');
  const embedded: string[] = [];
  dropNulls(value, 0, embedded);
  if (embedded.length > 0) requireSmall([text, ...embedded], 'messages');
  return parseFields(schema, value, issuesWantedOf(text));
}

/**
 * Messages and tool schemas take more than 8 bytes per value, so they reach the limit of bytes first. OpenAI allows a
 * schema 5,000 properties.
 */
const JSON_LIMITS: JsonLimits = { values: MAX_JSON_BYTES / 8, depth: 64, keys: 5_000 };

function requireSmall(texts: readonly string[], param?: string): void {
  const excess = excessOf(texts, JSON_LIMITS);
  if (excess !== undefined)
    throw new FieldError(param ?? excess.field ?? null, `The body has ${excess.what}.`, 'Shorten it.');
}

const MAX_DEPTH = 6;
/** These go to the chat template, where null is a value. */
const VERBATIM: ReadonlySet<string> = new Set(['parameters', 'arguments', 'chat_template_kwargs']);

/** @param embedded receives the arguments of tool calls, which are JSON inside a string */
function dropNulls(value: unknown, depth: number, embedded: string[]): void {
  if (typeof value !== 'object' || value === null || depth > MAX_DEPTH) return;
  if (Array.isArray(value)) {
    for (const each of value) dropNulls(each, depth + 1, embedded);
    return;
  }
  const fields = value as Record<string, unknown>;
  for (const key of Object.keys(fields)) {
    const each = fields[key];
    if (each === null) delete fields[key];
    else if (key === 'arguments' && typeof each === 'string') embedded.push(each);
    else if (!VERBATIM.has(key)) dropNulls(each, depth + 1, embedded);
  }
}

/** @throws FieldError that names the first unsupported field among the faults found, or else the first invalid one */
export function parseFields<T>(
  schema: z.ZodType<T>,
  value: unknown,
  options?: z.core.ParseContext<z.core.$ZodIssue>,
): T {
  const parsed = schema.safeParse(value, options);
  if (parsed.success) return parsed.data;
  const { issues } = parsed.error;
  const issue = issues.find(({ code }) => code === 'unrecognized_keys') ?? issues[0]!;
  if (issue.code === 'unrecognized_keys') throw unsupported(z.core.toDotPath([...issue.path, issue.keys[0]!]));
  const param = z.core.toDotPath(issue.path) || null;
  throw new FieldError(param, `${param === null ? 'The body' : `\`${param}\``}: ${issue.message}.`, 'Change it.');
}

/** A field that is supported only with values that have no effect. Frameworks often send those. */
export const only = (...values: readonly unknown[]) =>
  z
    .unknown()
    .refine(
      (given) => values.some((value) => JSON.stringify(value) === JSON.stringify(given)),
      `only ${values.map((value) => JSON.stringify(value)).join(' or ')} is supported`,
    )
    .optional();

/** Fields that have no effect with any value. */
export const ignored = <Name extends string>(...names: readonly Name[]) =>
  Object.fromEntries(names.map((name) => [name, z.unknown().optional()])) as Record<Name, z.ZodOptional<z.ZodUnknown>>;

/** Gateways add these to any request. */
export const BOOKKEEPING = ignored('user', 'safety_identifier');

export const pageSchema = z.strictObject({
  after: z.string().max(200).optional(),
  limit: z.coerce.number().int().min(1).max(10_000).default(20),
});

/** One page of `all`, in OpenAI's list format. */
export function pageOf<T extends { readonly id: string }>(
  all: readonly T[],
  { after, limit }: z.output<typeof pageSchema>,
) {
  const start = after === undefined ? 0 : all.findIndex(({ id }) => id === after) + 1;
  if (after !== undefined && start === 0)
    throw new FieldError('after', `${after} is not in this list.`, 'Pass the id of an earlier item.');
  const data = all.slice(start, start + limit);
  const ends = { first_id: data[0]?.id ?? null, last_id: data.at(-1)?.id ?? null };
  return { object: 'list', data, ...ends, has_more: start + limit < all.length };
}
